"""pg_dump, pg_dumpall and pg_restore, on a schema with one object of every kind."""

import re

from harness import servers
from programs.installers import Preinstalled
from programs.recipe import Context, Recipe, expect_equal, expect_in
from programs.round_trip import dump, expect_same, restore

RECIPE = Recipe(Preinstalled())

# Quorate prints a function body in the standard's form as it was written. PostgreSQL normalizes it.
STANDARD_BODY = re.compile(r"(?ms)^    (RETURN [^\n]*;$|BEGIN ATOMIC$.*?^END;$)")


@RECIPE.check("round-trip")
def round_trip(context: Context) -> None:
    roles, schema = ((context.folder / name).read_text() for name in ("roles.sql", "schema.sql"))
    with (
        servers.postgres(context.ports) as server,
        server.database("source") as source,
        server.database("control") as control,
        server.database("returned") as returned,
    ):
        restore(roles + schema, source)
        restore(roles + dump(source), context.database)
        # A restore changes how PostgreSQL itself prints some expressions, so the control is restored too.
        restore(dump(source), control)
        expected, moved = dump(control), dump(context.database)
        expect_same(STANDARD_BODY.sub("", moved), STANDARD_BODY.sub("", expected), "the dump")
        restore(moved, returned)
        expect_same(dump(returned), expected, "the database that came back")


@RECIPE.check("clean", after=round_trip)
def clean(context: Context) -> None:
    # --clean leaves the database's default privileges, which would then apply to the restored sequences.
    context.database.sql("ALTER DEFAULT PRIVILEGES REVOKE USAGE ON SEQUENCES FROM dump_reader")
    before = dump(context.database)
    restore(context.run("pg_dump", "--clean", "--if-exists", "--inserts"), context.database)
    expect_same(dump(context.database), before, "the database after a plain restore")
    context.run("pg_dump", "--format=custom", "--file=all.dump")
    context.run("pg_restore", "--clean", "--exit-on-error", f"--dbname={context.database.url}", "all.dump")
    expect_same(dump(context.database), before, "the database after pg_restore")


@RECIPE.check("selection", after=round_trip)
def selection(context: Context) -> None:
    def tables(option: str) -> list[str]:
        return sorted(re.findall(r"(?m)^CREATE TABLE (.*) \($", context.run("pg_dump", option)))

    expect_equal(tables("--table=shop.*s"), ["shop.customers", "shop.lines", "shop.orders"], "--table")
    expect_equal(tables("--schema=public"), ["public.accounts", "public.log"], "--schema")


@RECIPE.check("dumpall", after=round_trip)
def dumpall(context: Context) -> None:
    roles = context.run("pg_dumpall", "--globals-only")
    expect_in("ALTER ROLE dump_owner WITH NOSUPERUSER INHERIT NOCREATEROLE CREATEDB LOGIN", roles, "the roles")
    expect_in("GRANT dump_reader TO dump_owner GRANTED BY postgres;", roles, "the roles")
    everything = context.run("pg_dumpall", "--schema-only")
    expect_in(f"\\connect {context.database.name}\n", everything, "the databases")
    expect_in("CREATE TABLE shop.orders (", everything, "the databases")


@RECIPE.check("drop-roles", after=round_trip)
def drop_roles(context: Context) -> None:
    """Roles belong to the server, which other programs use too."""
    restore("DROP OWNED BY dump_owner, dump_reader CASCADE; DROP ROLE dump_owner, dump_reader;", context.database)
    context.expect_sql("SELECT count(*) FROM pg_roles WHERE rolname LIKE 'dump\\_%'", "0")
