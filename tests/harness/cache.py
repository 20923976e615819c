"""Downloads and installations in ~/.cache/quorate."""

import fcntl
import shutil
import sys
from collections.abc import Callable
from pathlib import Path

CACHE = Path.home() / ".cache" / "quorate"


def cached(name: str, key: str, fill: Callable[[Path], None]) -> Path:
    """Returns the cache folder `name`, after filling it from scratch unless it is complete for this `key`."""
    folder = CACHE / name
    stamp = folder / ".complete"
    folder.parent.mkdir(parents=True, exist_ok=True)
    with folder.with_name(f"{folder.name}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not stamp.exists() or stamp.read_text() != key:
            print(f"Installing {folder}", file=sys.stderr, flush=True)
            if folder.exists():
                shutil.rmtree(folder)
            folder.mkdir()
            fill(folder)
            stamp.write_text(key)
    return folder
