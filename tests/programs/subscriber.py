"""The checks of a PostgreSQL server that subscribes to a database of Quorate."""

import time
from collections.abc import Callable

from harness.process import HarnessError
from harness.servers import Database

TABLES = """
CREATE TABLE account (id int PRIMARY KEY, balance numeric(12, 2), rank int UNIQUE, tags text[], doc jsonb);
CREATE TABLE entry (account int REFERENCES account ON DELETE CASCADE, amount int);
ALTER TABLE entry REPLICA IDENTITY FULL;
CREATE TABLE event (id int, day int, secret text, PRIMARY KEY (id, day)) PARTITION BY RANGE (day);
CREATE TABLE early PARTITION OF event FOR VALUES FROM (0) TO (5);
CREATE TABLE late PARTITION OF event DEFAULT;
"""
QUERIES = (
    "SELECT * FROM account ORDER BY id",
    "SELECT * FROM entry ORDER BY 1, 2",
    "SELECT id, day FROM event WHERE id < 100 ORDER BY 1",
)
CHANGES = (
    "UPDATE account SET rank = 3 - rank WHERE rank < 3",
    "DELETE FROM account WHERE id = 7; UPDATE entry SET amount = amount + 1 WHERE account = 8",
    "UPDATE event SET day = 9 WHERE id = 1; UPDATE event SET id = id + 99 WHERE id = 2",
    "UPDATE account SET id = id + 1, doc = NULL WHERE id > 100",
)
DEADLINE_SECONDS = 60


def until(subject: str, holds: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not holds():
        if time.monotonic() > deadline:
            raise HarnessError(f"not within {DEADLINE_SECONDS} s: {subject}")
        time.sleep(0.2)


def subscribe(grid: Database, replica: Database, options: str) -> None:
    """Copies tables with a row filter and a column list, follows their changes, adds a table, and unsubscribes."""

    def catch_up(*queries: str) -> None:
        for query in queries:
            until(query, lambda: replica.sql(query) == grid.sql(query))  # noqa: B023 - called at once

    grid.sql(TABLES)
    replica.sql(TABLES)
    grid.sql(
        """INSERT INTO account SELECT i, i / 3.0, i, ARRAY['a', i::text], '{"a": 1}' FROM generate_series(1, 5000) i;
        INSERT INTO entry SELECT i % 10 + 1, i % 3 FROM generate_series(1, 50) i;
        INSERT INTO event SELECT i, i % 10, 'hidden' FROM generate_series(1, 200) i WHERE i <> 101;
        CREATE PUBLICATION shop FOR TABLE account, entry, event (id, day) WHERE (id < 100)
            WITH (publish_via_partition_root)"""
    )
    replica.sql(f"CREATE SUBSCRIPTION shop CONNECTION '{grid.url}' PUBLICATION shop WITH ({options})")
    for change in CHANGES[:2]:
        grid.sql(change)
    catch_up(*QUERIES)
    until("the copy ends", lambda: replica.sql("SELECT bool_and(srsubstate = 'r') FROM pg_subscription_rel") == "t")
    grid.sql("SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE active")
    for change in CHANGES:
        grid.sql(change)
    catch_up(*QUERIES)
    if replica.sql("SELECT count(*) FROM event WHERE secret IS NOT NULL OR id >= 100") != "0":
        raise HarnessError("the subscriber has rows or columns that are not published")

    for database in (grid, replica):
        database.sql("CREATE TABLE later (id int PRIMARY KEY)")
    grid.sql("INSERT INTO later VALUES (1); ALTER PUBLICATION shop ADD TABLE later; TRUNCATE account CASCADE")
    replica.sql("ALTER SUBSCRIPTION shop REFRESH PUBLICATION")
    catch_up("TABLE later", *QUERIES)
    replica.sql("DROP SUBSCRIPTION shop")
    until("the slots are dropped", lambda: grid.sql("SELECT count(*) FROM pg_replication_slots") == "0")
    grid.sql("DROP PUBLICATION shop; DROP TABLE account, entry, event, later")
