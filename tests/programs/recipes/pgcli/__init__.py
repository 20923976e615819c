"""pgcli: its describing commands, which are not psql's queries, and the catalog queries behind its completion."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("describe")
def describe(context: Context) -> None:
    context.database.sql((context.folder / "schema.sql").read_text())
    context.run("python", "session.py", "describe")


@RECIPE.check("complete")
def complete(context: Context) -> None:
    context.run("python", "session.py", "complete")
