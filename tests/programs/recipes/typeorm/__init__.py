"""TypeORM: schema synchronization, which reads back the catalog and must then find nothing to change."""

from programs.installers import Npm
from programs.recipe import Context, Recipe

RECIPE = Recipe(Npm())


@RECIPE.check("synchronize")
def synchronize(context: Context) -> None:
    context.run("node", "app.mjs", "write")
    context.expect_sql("SELECT email, name FROM author", "ada@example.com|Ada Lovelace")
    context.expect_sql("SELECT count(DISTINCT id) FROM post", "3")


@RECIPE.check("no-pending-changes", after=synchronize)
def no_pending_changes(context: Context) -> None:
    context.run("node", "app.mjs", "compare")


@RECIPE.check("drop-and-recreate", after=synchronize)
def drop_and_recreate(context: Context) -> None:
    context.run("node", "app.mjs", "drop")
    context.expect_sql("SELECT count(*) FROM pg_tables WHERE schemaname = 'public'", "0")
    synchronize(context)
