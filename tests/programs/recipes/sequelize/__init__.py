"""Sequelize: `sync` with `alter`, which reads the catalog, and `findOrCreate`, which runs a function in pg_temp."""

from programs.installers import Npm
from programs.recipe import Context, Recipe

RECIPE = Recipe(Npm())


@RECIPE.check("models")
def models(context: Context) -> None:
    context.run("node", "models.mjs")
    context.expect_sql("SELECT email, role FROM authors", "ada@a.test|editor")
