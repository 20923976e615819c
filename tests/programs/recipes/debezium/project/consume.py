"""Runs the connector until it has written the given number of events to events.txt."""

import json
import sys
import threading
import time
from pathlib import Path

from connector import PROPERTIES
from pydbzengine import BasePythonChangeHandler, ChangeEvent, DebeziumJsonEngine

OFFSETS = Path("offsets.dat")


def stored_offsets() -> bytes:
    return OFFSETS.read_bytes() if OFFSETS.exists() else b""


def row(values: dict[str, object] | None) -> str:
    return "|".join(map(str, values.values())) if values else "-"


class Handler(BasePythonChangeHandler):
    def __init__(self) -> None:
        self.lines: list[str] = []
        self.offsets = b""
        self.is_done = threading.Event()

    def handleJsonBatch(self, records: list[ChangeEvent]) -> None:
        for event in (json.loads(str(record.value())) for record in records):
            self.lines.append(f"{event['op']} {row(event.get('before'))} {row(event.get('after'))}\n")
        if len(self.lines) >= int(sys.argv[1]):
            self.offsets = stored_offsets()
            self.is_done.set()


def stop_when_done() -> None:
    handler.is_done.wait()
    # The engine fails if it is closed while it stores the offsets of the last batch.
    while stored_offsets() in (handler.offsets, b""):
        time.sleep(0.1)
    time.sleep(1)
    engine.close()


handler = Handler()
engine = DebeziumJsonEngine(properties=PROPERTIES, handler=handler)
threading.Thread(target=stop_when_done, daemon=True).start()
engine.run()
Path("events.txt").write_text("".join(handler.lines))
