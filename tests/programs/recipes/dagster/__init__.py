"""Dagster's storage of runs, events and schedules: two assets with a check, then its maintenance calls."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("materialize")
def materialize(context: Context) -> None:
    context.environment["DAGSTER_HOME"] = str(context.folder)
    # Dagster installs psycopg2, which is not SQLAlchemy's default driver.
    context.environment["DATABASE_URL"] = context.database.url.replace("postgresql:", "postgresql+psycopg2:")
    context.run("python", "assets.py", "materialize")
    context.expect_sql("SELECT status, count(*) FROM runs GROUP BY 1", "SUCCESS|2")
    context.expect_sql("SELECT DISTINCT execution_status FROM asset_check_executions", "SUCCEEDED")


@RECIPE.check("maintain", after=materialize)
def maintain(context: Context) -> None:
    context.run("python", "assets.py", "maintain")
    context.expect_sql("SELECT value FROM run_tags WHERE key = 'round'", "2")
