"""migra: derives a migration from the catalogs of this database and of a changed copy in PostgreSQL."""

from harness import servers
from programs.installers import Pip
from programs.recipe import Context, Recipe, expect_equal
from programs.round_trip import restore

RECIPE = Recipe(Pip())

# migra reports differences through exit code 2.
SCRIPT = 'migra --unsafe "$1" "$2" || [ $? = 2 ]'


def differences(context: Context, target: servers.Database) -> str:
    urls = [it.url.replace("postgresql:", "postgresql+psycopg2:") for it in (context.database, target)]
    return context.run("sh", "-c", SCRIPT, "sh", *urls)


@RECIPE.check("migrate")
def migrate(context: Context) -> None:
    before, changes = ((context.folder / name).read_text() for name in ("before.sql", "changes.sql"))
    restore(before, context.database)
    with servers.postgres(context.ports) as server, server.database("target") as target:
        restore(before, target)
        expect_equal(differences(context, target).strip(), "", "the differences of equal schemas")
        restore(changes, target)
        restore(differences(context, target), context.database)
        expect_equal(differences(context, target).strip(), "", "the differences after the migration")
    context.expect_sql("SELECT total(1), count(*), sum(discount) FROM big_sale", "45150.00|100|0")
