"""MikroORM: a generated migration, a comparison of the schema with the entities, and its unit of work."""

from programs.installers import Npm
from programs.recipe import Context, Recipe

RECIPE = Recipe(Npm())


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    context.run("node", "library.mjs", "migrate")
    context.expect_sql("SELECT count(*) FROM mikro_orm_migrations", "1")


@RECIPE.check("unit-of-work", after=migrate)
def unit_of_work(context: Context) -> None:
    context.run("node", "library.mjs", "work")
    context.expect_sql("SELECT title, loans FROM book ORDER BY 1", "Emma|8\nPersuasion|0")


@RECIPE.check("clear-and-drop", after=migrate)
def clear_and_drop(context: Context) -> None:
    context.run("node", "library.mjs", "drop")
    context.expect_sql("SELECT tablename FROM pg_tables WHERE schemaname = 'public'", "mikro_orm_migrations")
