"""Prisma Client with the node-postgres adapter.

The tables are created by hand, because Prisma's migrations need a native engine that is not in its npm packages.
"""

from programs.installers import Npm
from programs.recipe import Context, Recipe

RECIPE = Recipe(Npm())


@RECIPE.check("setup")
def setup(context: Context) -> None:
    # Turns off telemetry and the update check.
    context.environment["CHECKPOINT_DISABLE"] = "1"
    context.run("prisma", "generate", "--no-hints")
    context.run("psql", "-X", "-v", "ON_ERROR_STOP=1", "-f", "tables.sql")


@RECIPE.check("writes", after=setup)
def writes(context: Context) -> None:
    context.run("node", "client.js", "writes")
    context.expect_sql('SELECT name FROM "Author" ORDER BY id', "Ada L.\nBob")


@RECIPE.check("reads", after=writes)
def reads(context: Context) -> None:
    context.run("node", "client.js", "reads")
