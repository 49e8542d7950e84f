"""Moves records into and out of a pyOpenSSL connection, with any release of pyOpenSSL.

Tested releases get the faster `pyopenssl_adapter.py`, which uses private names.  All others get the
same operations through public methods.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import cache
from typing import Protocol

import OpenSSL
from OpenSSL import SSL

NEWEST_TESTED = 26, 5  # the minor release in scripts/requirements.txt
READ_BYTES = 65536


class Buffers(Protocol):
    """The memory buffers of one connection; see `pyopenssl_adapter.RecordBuffers`."""

    is_empty: bool  # all input has been read

    def feed(self, data: bytes) -> None: ...

    def drain(self) -> bytes: ...

    def read(self, limit: int) -> bytes: ...

    def write(self, data: bytes | memoryview) -> None: ...


class PublicBuffers:
    """`Buffers` that use only public methods."""

    def __init__(self, connection: SSL.Connection) -> None:
        self._connection = connection
        self.is_empty = True

    def feed(self, data: bytes) -> None:
        self.is_empty = False
        if data:
            self._connection.bio_write(data)

    def drain(self) -> bytes:
        parts: list[bytes] = []
        with suppress(SSL.WantReadError):
            while not parts or len(parts[-1]) == READ_BYTES:
                parts.append(self._connection.bio_read(READ_BYTES))
        return b"".join(parts)

    def read(self, limit: int) -> bytes:
        try:
            return self._connection.recv(min(limit, READ_BYTES))
        except SSL.WantReadError:
            self.is_empty = True
            return b""

    def write(self, data: bytes | memoryview) -> None:
        self._connection.sendall(data)


def clear_errors_publicly() -> None:
    """Like `pyopenssl_adapter.clear_errors`: a call that fails takes all errors from the queue."""
    with suppress(SSL.Error):
        _context_without_key().check_privatekey()


@cache
def _context_without_key() -> SSL.Context:
    return SSL.Context(SSL.TLS_METHOD)


def is_tested(version: str) -> bool:
    major, minor, *_ = *version.split("."), ""
    return major.isdigit() and minor.isdigit() and (int(major), int(minor)) <= NEWEST_TESTED


buffers_of: Callable[[SSL.Connection], Buffers]
if is_tested(OpenSSL.__version__):
    from trioetcd.wire.tls import pyopenssl_adapter

    buffers_of, clear_errors = pyopenssl_adapter.RecordBuffers, pyopenssl_adapter.clear_errors
else:
    buffers_of, clear_errors = PublicBuffers, clear_errors_publicly
