"""Reads one field of stored jsonb documents of growing size, on PostgreSQL and Quorate in turn.

Printing the whole document is measured beside it. If a field read decoded the document, it would cost about as much.
"""

import statistics
import time
from collections.abc import Sequence

import peers
from peers import BenchmarkError, Connection

ROWS = 500
FIELD_COUNTS = (10, 100, 1000)
# Each statement reads every row.
STATEMENTS = {
    "One field": "SELECT sum(length(doc -> 'field_7' ->> 'name')) FROM {table}",
    "The whole document as text": "SELECT sum(length(doc::text)) FROM {table}",
}
LOAD = """
    INSERT INTO {table}
    SELECT id, (
        SELECT jsonb_object_agg('field_' || n, jsonb_build_object('name', md5((id * n)::text), 'rank', n))
        FROM generate_series(1, {fields}) AS n)
    FROM generate_series({first}, {first} + 49) AS id
"""


def load(connection: Connection, table: str, fields: int) -> None:
    connection.execute(f"CREATE TABLE {table} (id int PRIMARY KEY, doc jsonb)")
    for first in range(1, ROWS, 50):
        connection.execute(LOAD.format(table=table, fields=fields, first=first))


def measure(connections: Sequence[Connection], statement: str, runs: int) -> list[float]:
    """Returns each server's median time for one row, in microseconds."""
    times: list[list[float]] = [[] for _ in connections]
    for _ in range(runs):
        answers = set()
        for connection, own in zip(connections, times, strict=True):
            start = time.perf_counter()
            answers.add(connection.execute(statement).fetchone())
            own.append((time.perf_counter() - start) * 1e6 / ROWS)
        if len(answers) > 1:
            raise BenchmarkError(f"the answers differ: {statement}")
    return [statistics.median(own) for own in times]


def main() -> bool:
    parser = peers.argument_parser("jsonb", __doc__)
    parser.add_argument("--runs", type=peers.positive, default=9, metavar="N", help="of each statement (default: 9)")
    arguments = parser.parse_args()
    with peers.started(arguments) as (postgres, quorate), postgres.connect() as theirs, quorate.connect() as ours:
        print("\n| Fields | Statement | PostgreSQL, µs per row | Quorate, µs per row |\n|--:|---|--:|--:|")
        for fields in FIELD_COUNTS:
            table = f"documents_{fields}"
            for connection in (theirs, ours):
                load(connection, table, fields)
            for name, statement in STATEMENTS.items():
                expected, actual = measure((theirs, ours), statement.format(table=table), arguments.runs)
                print(f"| {fields} | {name} | {expected:.1f} | {actual:.1f} |", flush=True)
    return True


if __name__ == "__main__":
    peers.run(main)
