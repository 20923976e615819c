"""Blocks one session behind another, and looks for them in each view of pg_activity."""

import os
import pty
import re
import select
import subprocess
import sys
import termios
import threading
import time

import psycopg

# The key of each view, its title, and the session that it must show.
VIEWS = (("1", "RUNNING QUERIES", "waiter"), ("2", "WAITING QUERIES", "waiter"), ("3", "BLOCKING QUERIES", "holder"))


def await_screen(terminal: int, key: str, pattern: str) -> None:
    screen, deadline = "", time.monotonic() + 60
    while not re.search(pattern, screen, re.DOTALL):
        if time.monotonic() > deadline:
            sys.exit(f"the terminal never showed {pattern}:\n{screen[-5000:]}")
        try:
            if select.select([terminal], [], [], 0.5)[0]:
                screen += os.read(terminal, 1 << 16).decode(errors="replace")
            else:
                # A key is lost if it arrives before the program has set up the terminal.
                os.write(terminal, key.encode())
        except OSError:
            sys.exit(f"pg_activity has ended:\n{screen[-5000:]}")


with psycopg.connect(autocommit=True) as waiter, psycopg.connect() as holder:
    holder.execute("UPDATE account SET state = 'holder'")
    blocked = threading.Thread(target=waiter.execute, args=("UPDATE account SET state = 'waiter'",), daemon=True)
    blocked.start()
    terminal, device = pty.openpty()
    termios.tcsetwinsize(device, (50, 250))
    environment = os.environ | {"TERM": "xterm"}
    command = ["pg_activity", "--dbname", os.environ["PGDATABASE"]]
    with subprocess.Popen(command, stdin=device, stdout=device, stderr=device, env=environment) as program:
        os.close(device)
        try:
            for key, title, session in VIEWS:
                await_screen(terminal, key, f"{title}.*state = '{session}'")
        finally:
            program.kill()
    holder.commit()
    blocked.join()
