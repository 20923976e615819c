"""Graphile Worker, a job queue of SQL functions over arrays of a composite type."""

from programs.installers import Npm
from programs.recipe import Context, Recipe

RECIPE = Recipe(Npm())


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    context.run("graphile-worker", "--schema-only")
    context.expect_sql("SELECT count(*) FROM graphile_worker.jobs", "0")


@RECIPE.check("run-jobs", after=migrate)
def run_jobs(context: Context) -> None:
    context.run("node", "jobs.mjs")
    context.expect_sql("SELECT task_identifier, attempts, last_error FROM graphile_worker.jobs", "fail|1|no luck")
