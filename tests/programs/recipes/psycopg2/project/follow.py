"""Appends the id of each new row to ids.txt when its transaction is complete, and reconnects after an error."""

import contextlib
import json
import time
from pathlib import Path

import psycopg2
from psycopg2.extras import LogicalReplicationConnection, ReplicationMessage

ids: list[int] = []


def handle(message: ReplicationMessage) -> None:
    change = json.loads(message.payload)
    if change["action"] == "B":
        ids.clear()
    elif change["action"] == "I":
        ids.append(change["columns"][0]["value"])
    elif change["action"] == "C":
        with Path("ids.txt").open("a") as file:
            file.writelines(f"{number}\n" for number in ids)
        message.cursor.send_feedback(flush_lsn=message.data_start)


creator = psycopg2.connect("", connection_factory=LogicalReplicationConnection).cursor()
creator.create_replication_slot("feed", output_plugin="wal2json")
creator.connection.close()
while True:
    with (
        contextlib.suppress(psycopg2.DatabaseError),
        contextlib.closing(psycopg2.connect("", connection_factory=LogicalReplicationConnection)) as connection,
    ):
        stream = connection.cursor()
        stream.start_replication("feed", decode=True, options={"format-version": "2"})
        stream.consume_stream(handle)
    time.sleep(0.5)
