"""Ports for servers that are told where to listen."""

from __future__ import annotations

import os
import random
import socket
from contextlib import suppress
from itertools import cycle

# Below those that the kernel hands out: whoever binds port 0, or connects, while a server has yet
# to start or is down for a moment, could get its port.  Above those that tests name themselves.
# Each worker of pytest-xdist, and a run without workers, has a share of its own.
_SHARES = 8
_SHARE = int(os.environ.get("PYTEST_XDIST_WORKER", "gw-1").removeprefix("gw")) % _SHARES
_PORTS = list(range(24_000 + _SHARE, 32_768, _SHARES))
_BEGIN = random.randrange(len(_PORTS))  # of its own, for runs beside each other
_turns = cycle(_PORTS[_BEGIN:] + _PORTS[:_BEGIN])


def free_port() -> int:
    """One that nobody listens on, and that nobody else here is given."""
    while True:
        port = next(_turns)
        with suppress(OSError), socket.socket() as probe:
            probe.bind(("127.0.0.1", port))
            return port
