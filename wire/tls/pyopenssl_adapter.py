"""Encrypts and decrypts through private attributes of pyOpenSSL; no other module uses them.

pyOpenSSL's public methods convert their arguments, allocate a buffer per call and raise an
exception when there is nothing to read.  With them a put over TLS needs a tenth more CPU time for a
lone client, and a quarter more for ten.  `records.py` uses this module only with tested releases.
"""

import threading
from typing import Any

from OpenSSL import SSL

from trioetcd.wire.tls.settings import RECORD_BYTES

BUFFER_BYTES = 65536

_lib: Any = SSL._lib  # type: ignore[attr-defined]
_ffi: Any = SSL._ffi  # type: ignore[attr-defined]
_thread = threading.local()


def clear_errors() -> None:
    """Empty this thread's queue of OpenSSL errors.

    A call that succeeds may leave errors there, for example about an extension that OpenSSL cannot
    parse.  The next read of any connection would report them as its own failure.
    """
    _lib.ERR_clear_error()


class RecordBuffers:
    """The memory buffers of one connection.

    `feed` and `drain` are for ciphertext, `read` and `write` for plaintext.  An object belongs to
    the thread that made it: OpenSSL's functions release the GIL, so each thread has its own buffer.
    """

    def __init__(self, connection: SSL.Connection) -> None:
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
        self.is_empty = True  # all input has been read

    def feed(self, data: bytes) -> None:
        self.is_empty = False
        if self._bio_write(self._input, data, len(data)) < len(data):
            raise MemoryError("OpenSSL cannot grow its input buffer")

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
        """Decrypt up to one record; b"" if more input is needed.  Raises SSL.Error."""
        size = self._ssl_read(self._ssl, self._buffer, min(limit, BUFFER_BYTES))
        if size > 0:
            # Check the input's size: a read that finds nothing costs more than this record did.
            self.is_empty = size < limit and not self._unread(self._input, self._start)
            return self._contents[:size]  # type: ignore[no-any-return]
        if self._error_of(self._ssl, size) != self._want_read:
            self._raise_error(self._ssl, size)
        self.is_empty = True
        return b""

    def write(self, data: bytes | memoryview) -> None:
        """Encrypt all of `data`.  Raises SSL.Error."""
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
