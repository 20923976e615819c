"""pg_restore with four jobs, of a dump that pg_dump has taken from PostgreSQL."""

from harness import servers
from programs.installers import Preinstalled
from programs.recipe import Context, Recipe

RECIPE = Recipe(Preinstalled())

TENANTS = ("north", "south", "west")
QUERIES = (
    "SELECT count(*), sum(quantity) FROM {0}.orders JOIN {0}.customers c ON c.id = customer_id WHERE email LIKE 'c1%'",
    "SELECT count(*), sum(price) FROM {0}.products",
    "SELECT last_value FROM pg_sequences WHERE schemaname = '{0}' ORDER BY sequencename",
    "SELECT indexname FROM pg_indexes WHERE schemaname = '{0}' ORDER BY 1",
    "SELECT conname FROM pg_constraint c JOIN pg_namespace n ON n.oid = connamespace WHERE nspname = '{0}' ORDER BY 1",
)


@RECIPE.check("parallel")
def parallel(context: Context) -> None:
    tables = (context.folder / "tables.sql").read_text()
    with servers.postgres(context.ports) as server, server.database("source") as source:
        for tenant in TENANTS:
            source.sql(f"CREATE SCHEMA {tenant}; SET search_path = {tenant}; {tables}")
        queries = [query.format(tenant) for tenant in TENANTS for query in QUERIES]
        expected = {query: source.sql(query) for query in queries}
        context.run("pg_dump", "--format=custom", "--file=source.dump", source.url)
    context.run("pg_restore", "--exit-on-error", "--jobs=4", f"--dbname={context.database.url}", "source.dump")
    for query, rows in expected.items():
        context.expect_sql(query, rows)
