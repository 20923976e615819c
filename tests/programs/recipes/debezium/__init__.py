"""Debezium's PostgreSQL connector in its embedded engine: a snapshot, changes, and a restart at the stored offset."""

import functools
import shutil

from harness.process import HarnessError
from programs import failover
from programs.installers import Pip
from programs.recipe import Context, Recipe, expect_equal

RECIPE = Recipe(Pip())


def consume(context: Context, count: int) -> list[str]:
    if not shutil.which("java"):
        raise HarnessError("Debezium needs Java: install default-jre-headless")
    context.run("python", "consume.py", str(count), timeout=180)
    return (context.folder / "events.txt").read_text().splitlines()


@RECIPE.check("snapshot")
def snapshot(context: Context) -> None:
    context.database.sql(
        """CREATE TYPE size AS ENUM ('small', 'large');
        CREATE TABLE item (id int PRIMARY KEY, name text, size size, price numeric(6, 2), tags text[], added date);
        INSERT INTO item VALUES (1, 'tea', 'small', 2.5, '{hot}', '1970-01-03')"""
    )
    expect_equal(consume(context, 1), ["r - 1|tea|small|2.50|['hot']|2"], "the snapshot")


@RECIPE.check("stream", after=snapshot)
def stream(context: Context) -> None:
    context.database.sql("INSERT INTO item (id) VALUES (2); UPDATE item SET id = 3, size = 'large' WHERE id = 1")
    context.database.sql("ALTER TABLE item DROP tags, DROP added, DROP price, REPLICA IDENTITY FULL")
    context.database.sql("UPDATE item SET name = 'cake' WHERE id = 2")
    expected = [
        "c - 2|None|None|None|None|None",
        "d 1|None|None|None|None|None -",
        "c - 3|tea|large|2.50|['hot']|2",
        "u 2|None|None 2|cake|None",
    ]
    expect_equal(consume(context, 4), expected, "the changes")


@RECIPE.check("resume", after=stream)
def resume(context: Context) -> None:
    context.database.sql("DELETE FROM item WHERE id = 2")
    context.database.sql("TRUNCATE item")
    expect_equal(consume(context, 2), ["d 2|cake|None -", "t - -"], "the changes since the stored offset")


@RECIPE.check("failover", needs_grid=True)
def fail_over(context: Context) -> None:
    failover.check(context, functools.partial(failover.script, context))
