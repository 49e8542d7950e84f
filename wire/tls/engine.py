"""TLS without I/O: the interface between `TLSStream` and a TLS library.

The stream feeds bytes from the transport, asks for a handshake, for plaintext or for encryption,
and sends what `drain` returns.  Every method works on memory and returns at once.
Source: OpenSSL's memory BIOs, BIO_s_mem(3).
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from trioetcd.wire.certificates.names import Identity

RECORD_BYTES = 16384  # of plaintext, at most, in one TLS record


class TLSFailure(Exception):
    """The connection cannot go on; `str` says why, in the words of Go's crypto/tls.

    The alert for the other side, if there is one, is in what `drain` returns next.
    """


class TLSEngine(Protocol):
    """One side of one connection.  After a `TLSFailure` only `drain` may be called."""

    is_drained: bool
    """The latest `read` has returned all there is: until the next `feed`, it would return None."""

    def feed(self, data: bytes) -> object:
        """Take bytes that the transport has received."""
        ...

    def drain(self) -> bytes:
        """Return all bytes that are to be sent, in their order; b"" if there are none.

        Every other method may produce some: `read` answers key updates, and any may fail with an
        alert.
        """
        ...

    def do_handshake(self) -> bool:
        """Continue the handshake; False: it needs more bytes from the peer.

        True means that this side has finished.  With TLS 1.3 a server may refuse a client's
        certificate afterwards, which the client's next `read` reports.

        Raises:
            TLSFailure: the handshake has failed, also because the peer's certificate was refused.
        """
        ...

    def read(self, limit: int) -> bytes | None:
        """Return up to `limit` bytes of plaintext, of several records if they have come.

        None: more bytes are needed from the peer.  b"": the peer has sent its closing alert.

        Raises:
            TLSFailure: the peer has sent an alert or broken the protocol.
        """
        ...

    def write(self, data: bytes | memoryview) -> None:
        """Encrypt all of `data`, which is not empty.

        Raises:
            TLSFailure: the connection has failed.
        """
        ...

    def close(self) -> None:
        """Produce the closing alert.  `read` still works afterwards, `write` does not."""
        ...

    @property
    def alpn(self) -> str:
        """The application's protocol that both sides have agreed on; "" if there is none."""
        ...

    def identity(self) -> Identity:
        """The names of the peer, after the handshake."""
        ...

    def peer_chain(self) -> list[bytes]:
        """The certificates that the peer has sent, in DER, its own first."""
        ...


def read_more_records(decrypt: Callable[[int], bytes], data: bytes, limit: int) -> bytes:
    """Append the plaintext of further records to `data`, until `limit` or the end of the input."""
    parts, size = [data], len(data)
    while size < limit and (data := decrypt(limit - size)):
        parts.append(data)
        size += len(data)
    return b"".join(parts)
