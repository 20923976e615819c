"""Appends the id of each new row to ids.txt. The engine reconnects by itself."""

import json
from pathlib import Path

from connector import PROPERTIES
from pydbzengine import BasePythonChangeHandler, ChangeEvent, DebeziumJsonEngine

CHANGES = {
    "slot.name": "feed",
    "publication.name": "items",
    "table.include.list": "public.item",
    "offset.storage.file.filename": "feed.dat",
    "errors.max.retries": "10",
    "retriable.restart.connector.wait.ms": "1000",
}


class Handler(BasePythonChangeHandler):
    def handleJsonBatch(self, records: list[ChangeEvent]) -> None:
        with Path("ids.txt").open("a") as file:
            file.writelines(f"{json.loads(str(record.value()))['after']['id']}\n" for record in records)


DebeziumJsonEngine(properties=PROPERTIES | CHANGES, handler=Handler()).run()
