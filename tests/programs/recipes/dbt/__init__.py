"""dbt with its PostgreSQL adapter: four threads load seeds, each in a transaction with DDL."""

from programs.installers import Pip
from programs.recipe import Context, Recipe

RECIPE = Recipe(Pip())

SEEDS = ("customers", "orders", "payments", "products", "regions", "stores")
ROWS = 200


def seed(context: Context, *options: str) -> None:
    context.environment |= {"DBT_SEND_ANONYMOUS_USAGE_STATS": "false", "DO_NOT_TRACK": "1"}
    context.run("dbt", "seed", "--profiles-dir=.", "--threads=4", *options)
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
