"""pandas through SQLAlchemy and psycopg2: a data frame is written and read back unchanged."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("round-trip")
def round_trip(context: Context) -> None:
    context.run("python", "round_trip.py", "2000", "fail")
    context.expect_sql("SELECT count(*), count(label), sum(id) FROM readings", "2000|1800|1999000")


@RECIPE.check("replace", after=round_trip)
def replace(context: Context) -> None:
    context.run("python", "round_trip.py", "1500", "replace")
    context.expect_sql("SELECT count(*) FROM readings", "1500")
