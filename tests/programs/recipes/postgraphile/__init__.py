"""PostGraphile, which reads the whole catalog in one query and derives a GraphQL API from it."""

from harness.http import request
from harness.ports import HOST
from programs.installers import Npm
from programs.recipe import Context, Recipe, expect_equal

RECIPE = Recipe(Npm())


def expect_answer(context: Context, query: str, data: object) -> None:
    answer = request("POST", int(context.environment["PORT"]), "/graphql", {"query": query})
    expect_equal(answer, {"data": data}, query)


@RECIPE.check("introspect")
def introspect(context: Context) -> None:
    context.database.sql((context.folder / "schema.sql").read_text())
    port = context.ports.take()
    context.environment["PORT"] = str(port)
    options = ["--preset=postgraphile/presets/amber", f"--connection={context.database.url}", "--schema=shop"]
    context.serve(port, "postgraphile", *options, f"--host={HOST}", f"--port={port}")
    expect_answer(context, '{ __type(name: "Author") { description } }', {"__type": {"description": "Writes books"}})


@RECIPE.check("queries", after=introspect)
def queries(context: Context) -> None:
    books = "booksByAuthorId(first: 1, orderBy: PRIMARY_KEY_DESC) { totalCount nodes { title state tags } }"
    found = {"totalCount": 2, "nodes": [{"title": "Emma", "state": "draft", "tags": ["novel"]}]}
    expect_answer(
        context,
        f"{{ allAuthors {{ nodes {{ shout {books} }} }} }}",
        {"allAuthors": {"nodes": [{"shout": "JANE", "booksByAuthorId": found}]}},
    )
    expect_answer(context, '{ search(part: "mm") { nodes { title } } }', {"search": {"nodes": [{"title": "Emma"}]}})
    expect_answer(
        context,
        "{ a: bookByRowId(rowId: 1) { printed loan { days } } b: bookByRowId(rowId: 9) { title } }",
        {"a": {"printed": "1817-12-20", "loan": {"days": 14}}, "b": None},
    )


@RECIPE.check("mutations", after=introspect)
def mutations(context: Context) -> None:
    expect_answer(
        context,
        'mutation { createBook(input: {book: {title: "Lady", authorId: 1}}) { book { authorByAuthorId { name } } } }',
        {"createBook": {"book": {"authorByAuthorId": {"name": "Jane"}}}},
    )
    expect_answer(
        context,
        "mutation { updateBookByRowId(input: {rowId: 3, bookPatch: {state: sold}}) { book { state } } }",
        {"updateBookByRowId": {"book": {"state": "sold"}}},
    )
    context.expect_sql("SELECT title FROM shop.book WHERE state = 'sold'", "Lady")
