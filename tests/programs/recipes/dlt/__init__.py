"""dlt: nested documents, loaded twice with each write disposition, through staging schemas and subqueries."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())


def load(context: Context, disposition: str) -> None:
    """Loads orders 0 to 199 in version 1, and then 100 to 299 in version 2. Each has two items."""
    context.environment["RUNTIME__DLTHUB_TELEMETRY"] = "false"
    context.run("python", "load.py", context.database.url, disposition)


def expect_orders(context: Context, disposition: str, expected: str) -> None:
    """`expected` has the number of orders and of items for each version."""
    context.expect_sql(
        f"SELECT version, count(DISTINCT o._dlt_id), count(*) FROM shop_{disposition}.orders o"
        f" FULL JOIN shop_{disposition}.orders__items i ON i._dlt_parent_id = o._dlt_id GROUP BY 1 ORDER BY 1",
        expected,
    )


@RECIPE.check("append")
def append(context: Context) -> None:
    load(context, "append")
    expect_orders(context, "append", "1|200|400\n2|200|400")


@RECIPE.check("replace")
def replace(context: Context) -> None:
    load(context, "replace")
    expect_orders(context, "replace", "2|200|400")


@RECIPE.check("merge")
def merge(context: Context) -> None:
    for disposition in ("merge", "upsert"):
        load(context, disposition)
        expect_orders(context, disposition, "1|100|200\n2|200|400")


@RECIPE.check("scd2")
def scd2(context: Context) -> None:
    load(context, "scd2")
    expect_orders(context, "scd2", "1|200|400\n2|200|400")
    context.expect_sql("SELECT version, count(*) FROM shop_scd2.orders WHERE _dlt_valid_to IS NULL GROUP BY 1", "2|200")
