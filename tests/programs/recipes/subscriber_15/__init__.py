"""PostgreSQL 15 as a subscriber, and its pg_recvlogical."""

import contextlib
import functools
import re
from collections.abc import Iterator

from harness import servers
from programs import failover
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


@RECIPE.check("failover", needs_grid=True)
def subscriber_fails_over(context: Context) -> None:
    with servers.postgres(context.ports) as server, server.database("replica") as replica:
        failover.check(context, functools.partial(failover.subscription, replica))


@RECIPE.check("pg_recvlogical_failover", needs_grid=True)
def receiver_fails_over(context: Context) -> None:
    @contextlib.contextmanager
    def consumer(source: servers.Database) -> Iterator[failover.Received]:
        file = context.folder / "changes.txt"
        file.touch()
        options = [f"--slot={failover.SLOT}", "--create-slot", "--start", f"--file={file}"]
        with context.follow(source, "pg_recvlogical", "--dbname", source.url, *options):
            yield lambda: set(map(int, re.findall(r"INSERT: id\[integer\]:(-?\d+) ", file.read_text())))

    failover.check(context, consumer)
