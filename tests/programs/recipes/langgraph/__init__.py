"""LangGraph through psycopg's pipelines: checkpoints of concurrent conversations, and a store of JSON documents."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("conversations")
def conversations(context: Context) -> None:
    context.run("python", "agent.py", "conversations")
    context.expect_sql("SELECT count(DISTINCT thread_id) FROM checkpoints", "12")


@RECIPE.check("store")
def store(context: Context) -> None:
    context.run("python", "agent.py", "store")
    context.expect_sql("SELECT count(*) FROM store", "10")
