"""pg_activity on a pseudo-terminal: its views of running, waiting and blocking sessions."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("views")
def views(context: Context) -> None:
    context.database.sql("CREATE TABLE account (id int PRIMARY KEY, state text); INSERT INTO account VALUES (1, 'new')")
    context.run("python", "watch.py")
    context.expect_sql("SELECT state FROM account", "waiter")
