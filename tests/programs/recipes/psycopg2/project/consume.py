"""Prints a slot's snapshot, and then one transaction from each of two connections."""

import contextlib
import json

import psycopg2
from psycopg2.extras import LogicalReplicationConnection, ReplicationMessage, StopReplication


def handle(message: ReplicationMessage) -> None:
    print(*(change["columnvalues"] for change in json.loads(message.payload)["change"]))
    message.cursor.send_feedback(flush_lsn=message.data_start, force=True)
    raise StopReplication


sql = psycopg2.connect("")
sql.autocommit = True
query = sql.cursor()
creator = psycopg2.connect("", connection_factory=LogicalReplicationConnection).cursor()
creator.create_replication_slot("feed", output_plugin="wal2json")
snapshot = creator.fetchone()[2]
query.execute("INSERT INTO item VALUES (2)")
query.execute("INSERT INTO item VALUES (3)")
query.execute("BEGIN ISOLATION LEVEL REPEATABLE READ; SET TRANSACTION SNAPSHOT %s; TABLE item", [snapshot])
print(query.fetchall())
query.execute("COMMIT")

for _ in range(2):
    with contextlib.closing(psycopg2.connect("", connection_factory=LogicalReplicationConnection)) as connection:
        stream = connection.cursor()
        stream.start_replication("feed", decode=True)
        with contextlib.suppress(StopReplication):
            stream.consume_stream(handle)
    is_active = True
    while is_active:
        query.execute("SELECT active FROM pg_replication_slots")
        (is_active,) = query.fetchone()
creator.drop_replication_slot("feed")
