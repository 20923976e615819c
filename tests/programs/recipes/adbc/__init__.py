"""The ADBC driver, which reads pg_type when it connects and moves all rows by binary COPY."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("frames")
def frames(context: Context) -> None:
    context.run("python", "frames.py")
    context.expect_sql("SELECT count(*), sum(id), count(note) FROM readings", "2000|1999000|1000")
