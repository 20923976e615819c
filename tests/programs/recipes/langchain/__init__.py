"""LangChain's two vector stores, through psycopg and asyncpg, and its chat history."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


@RECIPE.check("chat-history")
def chat_history(context: Context) -> None:
    context.run("python", "stores.py", "history")
    context.expect_sql("SELECT count(*) FROM history", "2")


@RECIPE.check("filtered-search")
def filtered_search(context: Context) -> None:
    context.run("python", "stores.py", "filtered")
    context.expect_sql("SELECT count(*), min(vector_dims(embedding)) FROM langchain_pg_embedding", "100|64")


@RECIPE.check("indexed-search")
def indexed_search(context: Context) -> None:
    context.run("python", "stores.py", "indexed")
    context.expect_sql("SELECT count(*) FROM pg_indexes WHERE indexdef LIKE '%documents USING hnsw%'", "1")
