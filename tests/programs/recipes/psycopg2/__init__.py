"""psycopg2's logical replication connection: an exported snapshot, wal2json, and feedback."""

import functools

from programs import failover
from programs.installers import Pip
from programs.recipe import Context, Recipe, expect_equal

RECIPE = Recipe(Pip())


@RECIPE.check("consume")
def consume(context: Context) -> None:
    context.database.sql("CREATE TABLE item (id int PRIMARY KEY); INSERT INTO item VALUES (1)")
    expect_equal(context.run("python", "consume.py").split(), ["[(1,)]", "[2]", "[3]"], "the snapshot and the changes")
    context.expect_sql("SELECT count(*) FROM pg_replication_slots", "0")


@RECIPE.check("failover", needs_grid=True)
def fail_over(context: Context) -> None:
    failover.check(context, functools.partial(failover.script, context))
