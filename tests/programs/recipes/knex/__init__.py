"""Knex: migrations through its command line, and the query builder."""

from programs.installers import Npm
from programs.recipe import Context, Recipe

RECIPE = Recipe(Npm())


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    context.run("knex", "migrate:latest")
    context.expect_sql("SELECT name FROM knex_migrations ORDER BY id", "1_tables.js\n2_alter.js")


@RECIPE.check("queries", after=migrate)
def queries(context: Context) -> None:
    context.run("node", "queries.js")
    context.expect_sql("SELECT email, name, karma FROM authors", "ada@example.com|Ada L.|5")


@RECIPE.check("rollback", after=migrate)
def rollback(context: Context) -> None:
    context.run("knex", "migrate:rollback", "--all")
    context.expect_sql("SELECT count(*) FROM pg_class WHERE relname IN ('authors', 'posts')", "0")
    context.expect_sql("SELECT count(*) FROM knex_migrations", "0")
