"""PostgreSQL 15 as a subscriber, and its pg_recvlogical."""

from programs.harness import servers
from programs.installers import Preinstalled
from programs.recipe import Context, Recipe, expect_equal
from programs.subscriber import subscribe

RECIPE = Recipe(Preinstalled())


@RECIPE.check("subscribe")
def subscribe_as_text(context: Context) -> None:
    with servers.postgres(context.ports) as server, server.database("replica") as replica:
        subscribe(context.database, replica, "binary = false")


@RECIPE.check("pg_recvlogical")
def receive(context: Context) -> None:
    def run(*arguments: str) -> str:
        return context.run("pg_recvlogical", "--dbname", context.database.url, "--slot=feed", *arguments, timeout=60)

    def read() -> str:
        end = context.database.sql("SELECT pg_current_wal_lsn()")
        return run("--start", "--no-loop", "--file=-", f"--endpos={end}", "-o", "format-version=2").strip()

    context.database.sql("CREATE TABLE note (id int PRIMARY KEY)")
    run("--create-slot", "--plugin=wal2json")
    run("--create-slot", "--plugin=wal2json", "--if-not-exists")
    for number in (1, 2):
        context.database.sql(f"INSERT INTO note VALUES ({number})")
        columns = f'"columns":[{{"name":"id","type":"integer","value":{number}}}]'
        insert = f'{{"action":"I","schema":"public","table":"note",{columns}}}'
        expect_equal(read().splitlines(), ['{"action":"B"}', insert, '{"action":"C"}'], "the stream")
    run("--drop-slot")
