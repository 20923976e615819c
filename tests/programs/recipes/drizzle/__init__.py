"""Drizzle: generated migrations with an enum and jsonb, and relational queries, which build their result as JSON."""

from programs.installers import Npm
from programs.recipe import Context, Recipe, expect_in

RECIPE = Recipe(Npm())


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    context.run("drizzle-kit", "generate")
    context.run("drizzle-kit", "migrate")
    context.expect_sql("SELECT count(*) FROM drizzle.__drizzle_migrations", "1")
    context.expect_sql("SELECT enum_range(NULL::status)", "{draft,published}")


@RECIPE.check("relational-queries", after=migrate)
def relational_queries(context: Context) -> None:
    context.run("node", "queries.mjs")
    context.expect_sql("SELECT count(*) FROM posts WHERE meta -> 'tags' ? 'sql'", "1")


@RECIPE.check("push-finds-no-changes", after=migrate)
def push_finds_no_changes(context: Context) -> None:
    expect_in("No changes detected", context.run("drizzle-kit", "push"), "the output of push")
