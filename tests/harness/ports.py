"""Free TCP ports on the loopback interface."""

import random
import socket

from .process import HarnessError

HOST = "127.0.0.1"
# Linux takes the ports of outgoing connections from 32768 up.
_LIMIT = 32768


class Ports:
    """Hands out free ports in ascending order, each at most once."""

    def __init__(self, first: int | None = None) -> None:
        # A random start keeps simultaneous runs apart.
        self._next = first or random.randrange(15000, 30000)

    def take(self, count: int = 1) -> int:
        """Returns the first of `count` consecutive free ports."""
        for first in range(self._next, _LIMIT - count):
            if all(map(_is_free, range(first, first + count))):
                self._next = first + count
                return first
        raise HarnessError(f"no {count} free ports from {self._next} to {_LIMIT}: choose a lower --base-port")


def is_listening(port: int) -> bool:
    with socket.socket() as probe:
        return probe.connect_ex((HOST, port)) == 0


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((HOST, port))
        except OSError:
            return False
    return True
