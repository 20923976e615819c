"""`quorate migrate`, from a PostgreSQL server into the grid."""

import subprocess

from harness import servers
from programs.installers import Preinstalled
from programs.recipe import Context, Recipe, expect_equal, expect_in

RECIPE = Recipe(Preinstalled())

SKIPS = ("--skip=FUNCTION public.native(integer, integer)", "--skip=LARGE OBJECTS")
QUERIES = (
    "SELECT * FROM customer ORDER BY id",
    'SELECT count(*), sum(length(note)) FROM "Odd ""name"',
    "SELECT * FROM keyless ORDER BY n",
    "SELECT * FROM moods",
    "SELECT nextval('unused'), nextval('customer_id_seq')",
    'INSERT INTO "Odd ""name" (customer) VALUES (1) RETURNING id, note',
    "SELECT tableowner FROM pg_tables WHERE tablename = 'keyless'",
    "SHOW transaction_isolation",
)


@RECIPE.check("check-and-copy")
def check_and_copy(context: Context) -> None:
    target = servers.Database(context.database.port, "migrated")

    def databases() -> str:
        return context.database.sql("SELECT datname FROM pg_database WHERE datname LIKE 'migrated%'")

    with servers.postgres(context.ports) as server, server.database("source") as source:
        source.sql((context.folder / "source.sql").read_text())

        def migrate(exit_code: int, *options: str) -> str:
            command = ["quorate", "migrate", "--from", source.url, target.url, *options]
            done = subprocess.run(command, env=context.environment, capture_output=True, text=True, timeout=300)
            output = done.stdout + done.stderr
            expect_equal(done.returncode, exit_code, f"the exit code after\n{output}")
            return output

        report = migrate(3, "--check")
        for part in ("ROLE migrate_app", "FUNCTION public.native", "of this: VIEW public.sums", "LARGE OBJECTS"):
            expect_in(part, report, "the report")
        context.database.sql("CREATE ROLE migrate_app LOGIN")

        # The schema passes the check, but this row exceeds the size limit.
        source.sql("CREATE TABLE wide (id int PRIMARY KEY, note text)")
        source.sql("INSERT INTO wide VALUES (4, ''), (5, repeat('x', 17 << 20))")
        expect_in("Rows of public.wide", migrate(3, *SKIPS), "the report")
        expect_in("table public.wide: row (id)=(5)", migrate(1, *SKIPS, "--no-row-check"), "the error")
        expect_equal(databases(), "", "the databases after a check and a failure")

        migrate(0, *SKIPS, "--skip=TABLE public.wide")
        expect_in("already has a database", migrate(1, *SKIPS), "the error")
        expect_equal(databases(), "migrated", "the databases")
        for query in QUERIES:
            expect_equal(target.sql(query), source.sql(query), query)
    context.database.sql("DROP DATABASE migrated")
