"""pg_dump 18, on a database that moves from PostgreSQL 18 to Quorate and back."""

import tempfile
from pathlib import Path

from harness import servers
from harness.servers import Database
from programs.installers import Conda
from programs.recipe import Context, Recipe
from programs.round_trip import expect_same, restore

RECIPE = Recipe(Conda("postgresql=18"))

ROLES = ("trip_owner", "trip_clerk", "trip_guest")


@RECIPE.check("round-trip")
def round_trip(context: Context) -> None:
    def dump(database: Database) -> str:
        return context.run("pg_dump", database.url)

    # Under root the server runs as another user, who cannot read root's cache. The package cannot be moved.
    folder = Path(context.keep(tempfile.TemporaryDirectory(prefix="quorate-postgres-18-")))
    RECIPE.installer.install(context.folder, folder)
    folder.chmod(0o755)
    roles = "".join(f"CREATE ROLE {role};\n" for role in ROLES)
    context.database.sql(f'ALTER DATABASE "{context.database.name}" SET quorate.postgres_version = 18')
    with (
        servers.postgres(context.ports, folder / "bin") as server,
        server.database("source") as source,
        server.database("control") as control,
        server.database("returned") as returned,
    ):
        restore(roles + (context.folder / "schema.sql").read_text(), source)
        restore(roles + dump(source), context.database)
        restore(dump(context.database), returned)
        # A restore changes how PostgreSQL itself prints some expressions, so the control is restored too.
        restore(dump(source), control)
        expect_same(dump(returned), dump(control), "the database that came back")


@RECIPE.check("use", after=round_trip)
def use(context: Context) -> None:
    context.database.sql("CALL hotel.raise_salaries()")
    context.expect_sql("SELECT salary FROM hotel.employee", "101.00")
    context.expect_sql("SELECT * FROM hotel.smiths", "SMITH, SMYTH")
    context.database.sql("DELETE FROM hotel.booking WHERE room = 1")
    context.expect_sql("SELECT room FROM hotel.stay", "2")


@RECIPE.check("drop-roles", after=round_trip)
def drop_roles(context: Context) -> None:
    """Roles belong to the server, which other programs use too."""
    restore(f"DROP OWNED BY {', '.join(ROLES)} CASCADE; DROP ROLE {', '.join(ROLES)};", context.database)
    context.expect_sql("SELECT count(*) FROM pg_roles WHERE rolname LIKE 'trip\\_%'", "0")
