"""Fast reading and writing of a pyOpenSSL connection in memory.

pyOpenSSL's methods convert their arguments and raise an exception when there is nothing to read,
which takes several times as long as encrypting a small request.  `DirectMemory` calls OpenSSL's
functions directly.  It needs private attributes of pyOpenSSL; if one is missing, `memory_of`
returns a `DocumentedMemory`, which uses the methods.
"""

from __future__ import annotations

import threading
from typing import Any, Protocol

from OpenSSL import SSL

from trioetcd.wire.tls.engine import RECORD_BYTES

BUFFER_BYTES = 65536


class Memory(Protocol):
    """The buffers of one connection.

    `feed` and `drain` are for ciphertext, `read` and `write` for plaintext.
    """

    is_empty: bool  # all input was read

    def feed(self, data: bytes) -> None: ...

    def drain(self) -> bytes: ...

    def read(self, limit: int) -> bytes:
        """Decrypt up to one record; b"" if more input is needed.  Raises SSL.Error."""
        ...

    def write(self, data: bytes | memoryview) -> None:
        """Encrypt all of `data`.  Raises SSL.Error."""
        ...


class DocumentedMemory:
    """Uses pyOpenSSL's documented methods."""

    def __init__(self, connection: SSL.Connection) -> None:
        self._connection = connection
        self.is_empty = True

    def feed(self, data: bytes) -> None:
        self.is_empty = False
        while data:
            data = data[self._connection.bio_write(data) :]

    def drain(self) -> bytes:
        parts = []
        try:
            while True:
                parts.append(self._connection.bio_read(BUFFER_BYTES))
        except SSL.WantReadError:
            return b"".join(parts)

    def read(self, limit: int) -> bytes:
        try:
            return self._connection.recv(limit)
        except SSL.WantReadError:
            self.is_empty = True
            return b""

    def write(self, data: bytes | memoryview) -> None:
        self._connection.sendall(data)


class DirectMemory:
    """Calls OpenSSL's functions directly.

    An object belongs to the thread that made it.  The functions release the GIL, so each thread has
    a buffer of its own.
    """

    def __init__(self, connection: SSL.Connection) -> None:
        """Raises AttributeError if this version of pyOpenSSL has other private attributes."""
        inner: Any = connection
        self._ssl, self._input, self._output = inner._ssl, inner._into_ssl, inner._from_ssl
        self._raise_error = inner._raise_ssl_error
        self._bio_read, self._bio_write = _lib.BIO_read, _lib.BIO_write
        self._ssl_read, self._ssl_write = _lib.SSL_read, _lib.SSL_write
        self._error_of, self._want_read = _lib.SSL_get_error, _lib.SSL_ERROR_WANT_READ
        self._unread, self._start = _lib.BIO_get_mem_data, _ffi.new("char**")
        self._view_of = _ffi.from_buffer
        if not hasattr(_thread, "buffer"):
            _thread.buffer = _ffi.new("char[]", BUFFER_BYTES)
            _thread.contents = _ffi.buffer(_thread.buffer)
        self._buffer, self._contents = _thread.buffer, _thread.contents
        self.is_empty = True

    def feed(self, data: bytes) -> None:
        self.is_empty = False
        self._bio_write(self._input, data, len(data))  # a memory BIO accepts all data

    def drain(self) -> bytes:
        size = self._bio_read(self._output, self._buffer, BUFFER_BYTES)
        if size < BUFFER_BYTES:
            return self._contents[:size] if size > 0 else b""
        parts = []
        while size > 0:
            parts.append(self._contents[:size])
            size = self._bio_read(self._output, self._buffer, BUFFER_BYTES)
        return b"".join(parts)

    def read(self, limit: int) -> bytes:
        size = self._ssl_read(self._ssl, self._buffer, min(limit, BUFFER_BYTES))
        if size > 0:
            # A read that finds nothing would take longer than this record did.
            self.is_empty = size < limit and not self._unread(self._input, self._start)
            return self._contents[:size]  # type: ignore[no-any-return]
        if self._error_of(self._ssl, size) != self._want_read:
            self._raise_error(self._ssl, size)
        self.is_empty = True
        return b""

    def write(self, data: bytes | memoryview) -> None:
        if len(data) <= RECORD_BYTES and type(data) is bytes:
            if (size := self._ssl_write(self._ssl, data, len(data))) <= 0:
                self._raise_error(self._ssl, size)
            return
        with self._view_of(data) as view:
            start = 0
            while start < len(data):
                size = self._ssl_write(self._ssl, view + start, len(data) - start)
                if size <= 0:
                    self._raise_error(self._ssl, size)
                start += size


_thread = threading.local()
_lib: Any = getattr(SSL, "_lib", None)
_ffi: Any = getattr(SSL, "_ffi", None)


def memory_of(connection: SSL.Connection) -> Memory:
    try:
        return DirectMemory(connection)
    except AttributeError:
        return DocumentedMemory(connection)
