"""Optuna through SQLAlchemy: enum columns, and four threads that number their trials under row locks."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("optimize")
def optimize(context: Context) -> None:
    context.run("python", "study.py", "optimize")
    context.expect_sql(
        "SELECT state, count(DISTINCT number), min(number), max(number) FROM trials GROUP BY state", "COMPLETE|20|0|19"
    )


@RECIPE.check("delete", after=optimize)
def delete(context: Context) -> None:
    context.run("python", "study.py", "delete")
    context.expect_sql("SELECT (SELECT count(*) FROM studies), (SELECT count(*) FROM trials)", "0|0")
