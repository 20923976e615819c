"""DuckDB's PostgreSQL extension: parallel scans of ranges of `ctid` in one snapshot, and writes that go by `ctid`."""

from programs.installers import Pip
from programs.recipe import Context, Recipe, expect_equal

RECIPE = Recipe(Pip())


def duckdb(context: Context, statements: str) -> str:
    return context.run("python", "attached.py", statements).strip()


@RECIPE.check("scan")
def scan(context: Context) -> None:
    # DuckDB gives each of its connections 1,000 pages, so the table needs more than that.
    context.database.sql("CREATE TABLE wide AS SELECT n, repeat(md5(n::text), 30) FROM generate_series(1, 20000) n")
    context.database.sql("ANALYZE wide")
    context.expect_sql("SELECT relpages > 1000 FROM pg_class WHERE relname = 'wide'", "t")
    found = duckdb(context, "SELECT count(*), sum(n), count(DISTINCT repeat) FROM pg.wide")
    expect_equal(found, "[(20000, 200010000, 20000)]", "the aggregates")


@RECIPE.check("write")
def write(context: Context) -> None:
    # More rows than a signed 16-bit offset can address.
    duckdb(context, "CREATE TABLE pg.big AS SELECT n, 'new' AS state FROM generate_series(1, 70000) AS t (n)")
    expect_equal(duckdb(context, "UPDATE pg.big SET state = 'changed' WHERE n % 1000 = 1"), "[(70,)]", "UPDATE")
    expect_equal(duckdb(context, "DELETE FROM pg.big WHERE n % 2000 = 0"), "[(35,)]", "DELETE")
    context.expect_sql(
        "SELECT state, n % 1000 = 1, n % 2000 = 0, count(*) FROM big GROUP BY 1, 2, 3 ORDER BY 1",
        "changed|t|f|70\nnew|f|f|69895",
    )
