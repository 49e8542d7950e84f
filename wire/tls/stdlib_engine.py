"""A TLS engine of Python's `ssl`: an `SSLObject` between two memory BIOs.

Source: Python's ssl documentation, "Memory BIO Support"; SSL_read(3), SSL_shutdown(3).
"""

from __future__ import annotations

import ssl
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from trioetcd.wire.certificates.names import Identity
from trioetcd.wire.tls.engine import RECORD_BYTES, TLSFailure, read_more_records
from trioetcd.wire.tls.failure_messages import failure_words, refusal_words


class StdlibEngine:
    """`TLSEngine`, of a server, or of a client that expects `server_name` in the certificate."""

    feed: Callable[[bytes], int]
    drain: Callable[[], bytes]

    def __init__(self, context: ssl.SSLContext, server_name: str | None = None) -> None:
        self._incoming, outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._ssl = context.wrap_bio(
            self._incoming,
            outgoing,
            server_side=server_name is None,
            server_hostname=server_name,
        )
        self.feed = self._incoming.write
        self.drain = outgoing.read
        # The methods of an SSLObject only pass their arguments on to this object.
        inner = self._ssl._sslobj  # type: ignore[attr-defined]
        self._read: Callable[[int], bytes] = inner.read
        self._write: Callable[[bytes | memoryview], int] = inner.write
        self._decrypted: Callable[[], int] = inner.pending
        self.is_drained = False
        self._ahead = b""  # plaintext that was decrypted before it was asked for
        self._has_ended = False  # the peer has sent its closing alert
        self._failure: TLSFailure | None = None  # to be raised once `_ahead` is read

    def do_handshake(self) -> bool:
        try:
            self._ssl.do_handshake()
        except ssl.SSLWantReadError:
            return False
        except ssl.SSLError as error:
            raise _failure_of(error) from error
        return True

    # -- Reading

    def read(self, limit: int) -> bytes | None:
        if self._ahead:
            data, self._ahead = self._ahead[:limit], self._ahead[limit:]
            return data
        data = self._decrypt(limit)
        if data:
            return data if self.is_drained else read_more_records(self._decrypt, data, limit)
        if self._failure is not None:
            raise self._failure
        return b"" if self._has_ended else None

    def _decrypt(self, limit: int) -> bytes:
        """Up to one record's plaintext; b"" if there is none, for whatever reason."""
        if self._has_ended or self._failure is not None:
            return b""
        incoming = self._incoming
        most = incoming.pending + self._decrypted()
        self.is_drained = not most
        if not most:
            return b""  # avoids an exception for each call without input
        # So many bytes are allocated first. A record may be longer if its beginning came earlier.
        size = min(limit, most, RECORD_BYTES)
        try:
            data = self._read(size)
        except ssl.SSLWantReadError:
            self.is_drained = True
            return b""
        except ssl.SSLZeroReturnError:
            data = b""
        except ssl.SSLError as error:
            self._failure = _failure_of(error)
            self._failure.__cause__ = error
            return b""
        self._has_ended = not data
        self.is_drained = 0 < len(data) < size and not incoming.pending
        return data

    # -- Writing

    def write(self, data: bytes | memoryview) -> None:
        try:
            count = self._write(data)
            while count < len(data):
                count += self._write(memoryview(data)[count:])
        except ssl.SSLError as error:
            raise _failure_of(error) from error

    def close(self) -> None:
        """Decrypt what has come, for later calls of `read`, and send the closing alert.

        After its own closing alert OpenSSL refuses data that comes before the peer's.
        """
        while data := self._decrypt(RECORD_BYTES):
            self._ahead += data
        self.is_drained = False
        if self._failure is None:
            with suppress(ssl.SSLError):  # the peer's alert, or the handshake, has not come
                self._ssl.unwrap()

    # -- What was agreed on

    @property
    def alpn(self) -> str:
        return self._ssl.selected_alpn_protocol() or ""

    def identity(self) -> Identity:
        certificate: dict[str, Any] = self._ssl.getpeercert() or {}
        common_name = ""
        for part in certificate.get("subject", ()):
            for key, value in part:
                if key == "commonName":
                    common_name = str(value)  # the last one counts, as in Go
        names = certificate.get("subjectAltName", ())
        return Identity(
            common_name,
            tuple(str(value) for kind, value in names if kind == "DNS"),
            tuple(str(value) for kind, value in names if kind == "IP Address"),
        )

    def peer_chain(self) -> list[bytes]:
        if hasattr(self._ssl, "get_unverified_chain"):  # Python 3.13
            return [bytes(der) for der in self._ssl.get_unverified_chain() or ()]
        inner = self._ssl._sslobj  # type: ignore[attr-defined]
        chain = inner.get_unverified_chain() or ()
        return [ssl.PEM_cert_to_DER_cert(certificate.public_bytes()) for certificate in chain]


def _failure_of(error: ssl.SSLError) -> TLSFailure:
    if isinstance(error, ssl.SSLCertVerificationError):
        return TLSFailure(refusal_words(error.verify_code, error.verify_message))
    # Python names no reasons of a newer OpenSSL: "[SSL] record layer failure (_ssl.c:9)".
    text = str(error).partition("] ")[2].partition(" (")[0]
    return TLSFailure(failure_words(error.reason or text) or str(error))
