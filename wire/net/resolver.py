"""Asks the system's resolver on a worker thread, in such a way that a fork waits for the answer.

The C library holds locks while it reads its configuration and loads its modules, mostly during the
first lookup.  A child that is forked in that moment hangs in its own first lookup.
"""

import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from ipaddress import ip_address
from typing import Any

import idna
import trio

from trioetcd.wire.support.fork_guard import delaying_forks


async def getaddrinfo(host: str, port: int | None = None) -> Sequence[tuple[Any, ...]]:
    """Like `trio.socket.getaddrinfo` for TCP.  Raises OSError or UnicodeError."""
    if _is_numeric(host) or _has_custom_resolver():
        return await trio.socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    return await _on_thread(lambda: socket.getaddrinfo(_encoded(host), port, 0, socket.SOCK_STREAM))


async def name_of(address: str) -> str:
    """Return the name of an IP address.  Raises OSError."""
    name, _, _ = await _on_thread(lambda: socket.gethostbyaddr(address))
    return name


async def _on_thread[T](look_up: Callable[[], T]) -> T:
    # The section has to end on the worker thread, since Trio's own thread may be the one to fork.
    return await trio.to_thread.run_sync(delaying_forks()(look_up), abandon_on_cancel=True)


def _is_numeric(host: str) -> bool:
    with suppress(ValueError):
        ip_address(host)
        return True
    return False


def _has_custom_resolver() -> bool:
    resolver = trio.socket.set_custom_hostname_resolver(None)  # Trio has no getter
    trio.socket.set_custom_hostname_resolver(resolver)
    return resolver is not None


def _encoded(host: str) -> bytes:
    """Use IDNA 2008, as Trio does.  Python's IDNA 2003 would make `straße.de` another host."""
    return host.encode("ascii") if host.isascii() else idna.encode(host, uts46=True)
