"""Ports for servers that are told where to listen.

Each process takes its ports from a block of its own, which it claims by listening on the block's
first port. So workers, nested runs of pytest and parts of the sweep never get the same port, even
while the server that it is meant for is down.
"""

import random
import socket
import threading
from collections import deque

BLOCK_PORTS = 128
# Below the ports that the kernel hands out to whoever binds port 0 or connects, and above those
# that tests name themselves.
BLOCKS = range(24_064, 32_768, BLOCK_PORTS)
KEPT_BLOCKS = 2  # a test may still be using ports from the previous block

_lock = threading.Lock()
_claims: deque[socket.socket] = deque()
_ports: deque[int] = deque()  # the rest of the newest block


def free_port() -> int:
    """Return a port that nothing listens on, and that no other process is given."""
    with _lock:
        while True:
            if not _ports:
                _take_next_block()
            if _is_free(port := _ports.popleft()):
                return port


def _take_next_block() -> None:
    _claims.append(_claim_block())
    if len(_claims) > KEPT_BLOCKS:
        _claims.popleft().close()
    first = _claims[-1].getsockname()[1]
    _ports.extend(range(first + 1, first + BLOCK_PORTS))


def _claim_block() -> socket.socket:
    for first in random.SystemRandom().sample(BLOCKS, len(BLOCKS)):
        try:
            return socket.create_server(("127.0.0.1", first))
        except OSError as error:
            refusal = error
    raise RuntimeError("all blocks of ports are taken; run fewer tests at once") from refusal


def _is_free(port: int) -> bool:
    with socket.socket() as probe:
        try:
            probe.bind(("127.0.0.1", port))
        except OSError:
            return False
    return True
