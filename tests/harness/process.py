"""Child processes. By default each runs in its own session, so that stopping it also stops its children."""

import contextlib
import os
import pwd
import signal
import subprocess
import sys
import time
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import IO

Command = Sequence[str | Path]


class HarnessError(RuntimeError):
    """A step failed. The message is meant for the user."""


def exit_on_signals() -> None:
    """Turns SIGTERM and SIGHUP into an orderly exit, which stops the servers and removes their data."""
    for number in (signal.SIGTERM, signal.SIGHUP):
        signal.signal(number, lambda received, _frame: sys.exit(128 + received))


def client_environment() -> dict[str, str]:
    """The environment without the variables that would redirect or configure a database client."""
    return {name: value for name, value in os.environ.items() if not name.startswith(("PG", "QUORATE_", "DATABASE_"))}


def run(
    command: Command,
    *,
    cwd: Path | None = None,
    env: Mapping[str, str] | None = None,
    user: str | None = None,
    input: str | None = None,
    stdin: IO[bytes] | None = None,
    timeout: float | None = 900,
) -> str:
    """Returns the standard output of a command. Raises HarnessError if the command fails or times out."""
    source = stdin or (subprocess.DEVNULL if input is None else subprocess.PIPE)
    with _spawn(command, cwd, env, user, stdin=source) as process:
        try:
            output, errors = process.communicate(input, timeout)
        except subprocess.TimeoutExpired:
            raise HarnessError(f"{_show(command)} did not finish within {timeout:.0f} s") from None
    if process.returncode:
        raise HarnessError(f"{_show(command)} exited with {process.returncode}\n{errors}{output}")
    return output


@contextlib.contextmanager
def service(
    command: Command,
    *,
    log: Path,
    ready: Callable[[], bool],
    env: Mapping[str, str] | None = None,
    user: str | None = None,
    stop_signal: signal.Signals = signal.SIGTERM,
    is_detached: bool = True,
    start_timeout: float = 120,
) -> Iterator[int]:
    """Runs a server in the folder of its log for the duration of the block. Yields its pid once `ready` is true."""
    with (
        log.open("a") as file,
        _spawn(command, log.parent, env, user, output=file.fileno(), is_detached=is_detached) as process,
    ):
        try:
            deadline = time.monotonic() + start_timeout
            while not ready():
                if process.poll() is not None or time.monotonic() > deadline:
                    raise HarnessError(f"{_show(command)} did not start\n{log.read_text(errors='replace')}")
                time.sleep(0.1)
            yield process.pid
        finally:
            process.send_signal(stop_signal)
            with contextlib.suppress(subprocess.TimeoutExpired):
                process.wait(30)


@contextlib.contextmanager
def _spawn(
    command: Command,
    cwd: Path | None,
    env: Mapping[str, str] | None,
    user: str | None,
    *,
    stdin: int | IO[bytes] = subprocess.DEVNULL,
    output: int = subprocess.PIPE,
    is_detached: bool = True,
) -> Iterator["subprocess.Popen[str]"]:
    account = pwd.getpwnam(user) if user else None
    try:
        process = subprocess.Popen(
            command,
            cwd=cwd,
            env=env,
            stdin=stdin,
            stdout=output,
            stderr=output,
            encoding="utf-8",
            errors="replace",
            start_new_session=is_detached,
            user=account.pw_uid if account else None,
            group=account.pw_gid if account else None,
            extra_groups=[] if account else None,
        )
    except OSError as error:
        raise HarnessError(f"cannot run {command[0]}: {error.strerror}") from error
    with process:
        try:
            yield process
        finally:
            if process.poll() is None:
                (os.killpg if is_detached else os.kill)(process.pid, signal.SIGKILL)


def _show(command: Command) -> str:
    return " ".join([Path(command[0]).name, *map(str, command[1:])])
