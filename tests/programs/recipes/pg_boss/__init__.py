"""pg-boss, a job queue on partitioned tables that PL/pgSQL functions create."""

from programs.installers import Npm
from programs.recipe import Context, Recipe

RECIPE = Recipe(Npm())


@RECIPE.check("run-jobs")
def run_jobs(context: Context) -> None:
    context.run("node", "jobs.mjs", "mail", "shared")
    context.expect_sql("SELECT state, count(*) FROM pgboss.job WHERE name = 'mail' GROUP BY 1", "completed|10")


@RECIPE.check("own-partition", after=run_jobs)
def own_partition(context: Context) -> None:
    context.run("node", "jobs.mjs", "reports", "own")
    context.expect_sql("SELECT count(DISTINCT tableoid) FROM pgboss.job WHERE name IN ('mail', 'reports')", "2")
