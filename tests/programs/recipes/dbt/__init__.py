"""dbt with its PostgreSQL adapter: four threads load seeds and build models, each in a transaction with DDL."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())

SEEDS = ("customers", "orders", "payments", "products", "regions", "stores")
ROWS = 200


def dbt(context: Context, *arguments: str) -> None:
    context.environment |= {"DBT_SEND_ANONYMOUS_USAGE_STATS": "false", "DO_NOT_TRACK": "1"}
    context.run("dbt", *arguments, "--profiles-dir=.", "--threads=4")


def seed(context: Context, *options: str) -> None:
    dbt(context, "seed", *options)
    for name in SEEDS:
        context.expect_sql(f"SELECT count(*), count(DISTINCT label) FROM analytics.{name}", f"{ROWS}|{ROWS}")


@RECIPE.check("seed")
def create(context: Context) -> None:
    (context.folder / "seeds").mkdir()
    for name in SEEDS:
        rows = "".join(f"{row},{name} {row},{row / 4},2024-01-{1 + row % 28:02}\n" for row in range(ROWS))
        (context.folder / "seeds" / f"{name}.csv").write_text(f"id,label,amount,created\n{rows}")
    seed(context)


@RECIPE.check("seed-again", after=create)
def truncate(context: Context) -> None:
    seed(context)


@RECIPE.check("seed-full-refresh", after=create)
def replace(context: Context) -> None:
    seed(context, "--full-refresh")


def build(context: Context, orders: int, ledger: str) -> None:
    """`ledger` has a line for each build: the number of orders at that time, and the rows that the build added."""
    dbt(context, "build", f"--vars={{orders: {orders}}}")
    context.expect_sql("SELECT count(*) FROM analytics.customer_orders", str(orders))
    context.expect_sql("SELECT count(*), sum(orders) FROM analytics.daily_orders", f"28|{orders}")
    context.expect_sql("SELECT build, count(*) FROM analytics.ledger GROUP BY build ORDER BY build", ledger)
    # dbt replaces a model by renaming, so this also shows that no temporary or backup relation is left.
    context.expect_sql(
        "SELECT table_name, table_type FROM information_schema.tables"
        f" WHERE table_schema = 'analytics' AND table_name NOT IN {SEEDS} ORDER BY 1",
        "customer_orders|VIEW\ndaily_orders|BASE TABLE\nledger|BASE TABLE",
    )


@RECIPE.check("build", after=create)
def build_first(context: Context) -> None:
    build(context, 120, "120|120")


@RECIPE.check("build-again", after=build_first)
def build_again(context: Context) -> None:
    # The incremental model replaces its newest row, and keeps the 119 before it.
    build(context, ROWS, f"120|119\n{ROWS}|81")
