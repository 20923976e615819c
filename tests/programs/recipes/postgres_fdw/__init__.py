"""postgres_fdw in a PostgreSQL server, whose foreign tables are in the database under test."""

from harness import servers
from harness.ports import HOST
from programs.installers import Preinstalled
from programs.recipe import Context, Recipe, expect_equal

RECIPE = Recipe(Preinstalled())

JOIN = "SELECT count(*), sum(quantity) FROM orders JOIN customers c ON c.id = customer_id WHERE c.id <= 2"


def local(context: Context, statement: str) -> str:
    """Runs a statement in the server that has the foreign tables."""
    return context.run("psql", "-XqAt", "-v", "ON_ERROR_STOP=1", "-c", statement, context.environment["LOCAL"]).strip()


@RECIPE.check("import")
def import_schema(context: Context) -> None:
    remote = context.database
    remote.sql((context.folder / "tables.sql").read_text())
    context.environment["LOCAL"] = context.keep(servers.postgres(context.ports)).maintenance.url
    local(
        context,
        f"""
        CREATE EXTENSION postgres_fdw;
        CREATE SERVER remote FOREIGN DATA WRAPPER postgres_fdw
            OPTIONS (host '{HOST}', port '{remote.port}', dbname '{remote.name}');
        CREATE USER MAPPING FOR CURRENT_USER SERVER remote OPTIONS (user '{servers.USER}');
        IMPORT FOREIGN SCHEMA public FROM SERVER remote INTO public
        """,
    )
    tables = local(context, "SELECT foreign_table_name FROM information_schema.foreign_tables ORDER BY 1")
    expect_equal(tables.split(), ["customers", "orders"], "the foreign tables")


@RECIPE.check("join", after=import_schema)
def join(context: Context) -> None:
    expect_equal(local(context, JOIN), "8|4004", JOIN)


@RECIPE.check("pushed-down-writes", after=import_schema)
def pushed_down_writes(context: Context) -> None:
    local(context, "INSERT INTO customers VALUES (901, 'a@example.com'), (902, 'b@example.com')")
    local(context, "UPDATE customers SET email = 'z@example.com' WHERE id = 901; DELETE FROM customers WHERE id = 902")
    context.expect_sql("SELECT id, email FROM customers WHERE id > 900", "901|z@example.com")


# postgres_fdw cannot push random() down. It reads the rows FOR UPDATE, 100 at a time, and changes each by its ctid.
@RECIPE.check("update-by-ctid", after=import_schema)
def update_by_ctid(context: Context) -> None:
    local(context, "UPDATE customers SET email = random()::text WHERE id BETWEEN 101 AND 250")
    context.expect_sql("SELECT count(*), min(id), max(id) FROM customers WHERE email NOT LIKE '%@%'", "150|101|250")


@RECIPE.check("delete-by-ctid", after=import_schema)
def delete_by_ctid(context: Context) -> None:
    local(context, "DELETE FROM orders WHERE customer_id > 220 AND random() < 2")
    context.expect_sql("SELECT count(*), max(customer_id) FROM orders", "880|220")


@RECIPE.check("analyze", after=import_schema)
def analyze(context: Context) -> None:
    rows = local(context, "ANALYZE orders; SELECT reltuples FROM pg_class WHERE relname = 'orders'")
    context.expect_sql("SELECT count(*) FROM orders", rows)


@RECIPE.check("remote-estimate", after=import_schema)
def remote_estimate(context: Context) -> None:
    local(context, "ALTER SERVER remote OPTIONS (use_remote_estimate 'true')")
    expect_equal(local(context, JOIN), "8|4004", JOIN)
    # For a join with a local table, postgres_fdw also asks for the cost of a parameterized scan.
    mixed = "SELECT sum(quantity) FROM orders JOIN (VALUES (1), (2)) v (id) ON v.id = customer_id"
    expect_equal(local(context, mixed), "4004", mixed)
