"""A client that moves money between accounts through the grid's Service, and records what was acknowledged."""

import contextlib
import itertools
import random
import threading
import time

import psycopg

from harness.process import HarnessError

ACCOUNTS = 50
SCHEMA = f"""CREATE TABLE account (id int PRIMARY KEY, balance int); CREATE TABLE transfer (id int PRIMARY KEY);
    INSERT INTO account SELECT generate_series(1, {ACCOUNTS}), 0"""
TRANSFER = """UPDATE account SET balance = balance + 1 WHERE id = {}; UPDATE account SET balance = balance - 1
    WHERE id = {}; INSERT INTO transfer VALUES ({})"""


class Bank:
    def __init__(self, address: str) -> None:
        self._address = address
        self._acknowledged: set[int] = set()
        self._last_commit, self._longest_pause = time.monotonic(), 0.0
        with psycopg.connect(address) as connection:
            connection.execute(SCHEMA)
        threading.Thread(target=self._work, daemon=True).start()

    def _work(self) -> None:
        numbers = itertools.count()
        while True:
            with contextlib.suppress(psycopg.Error), psycopg.connect(self._address, autocommit=True) as connection:
                for number in numbers:
                    connection.execute(TRANSFER.format(*random.sample(range(1, ACCOUNTS + 1), 2), number))
                    self._acknowledged.add(number)
                    self._longest_pause = max(self._longest_pause, time.monotonic() - self._last_commit)
                    self._last_commit = time.monotonic()
                    time.sleep(0.1)
            time.sleep(0.05)

    def check(self) -> float:
        """Returns the longest time between two commits since the last call."""
        acknowledged = set(self._acknowledged)
        with psycopg.connect(self._address) as connection:
            stored = {row[0] for row in connection.execute("SELECT id FROM transfer")}
            total = connection.execute("SELECT sum(balance) FROM account").fetchall()
        if acknowledged - stored or total != [(0,)]:
            raise HarnessError(f"lost transfers: {acknowledged - stored}; total: {total}")
        pause, self._longest_pause = max(self._longest_pause, time.monotonic() - self._last_commit), 0.0
        return pause
