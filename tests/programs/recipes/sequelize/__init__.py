"""Sequelize: `sync` with `alter`, which reads the catalog, and `findOrCreate`, which runs a function in pg_temp."""

from programs.installers import Npm
from programs.recipe import Context, Recipe

RECIPE = Recipe(Npm())


@RECIPE.check("models")
def models(context: Context) -> None:
    context.run("node", "models.mjs")
    context.expect_sql("SELECT email, count(*) FROM posts JOIN authors a ON a.id = author_id GROUP BY 1", "ada@a.test|2")
