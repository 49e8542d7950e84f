"""A TLS engine of pyOpenSSL whose certificates are verified in Python instead of by OpenSSL.

OpenSSL is told that the year is 1900, so that it finds every certificate not yet valid and calls
back.  The callback overrules that error only for the certificate that the `ChainVerifier` has
accepted.
Source: pyOpenSSL's Context.set_verify; SSL_CTX_set_verify(3), X509_verify_cert(3).
"""

from __future__ import annotations

import datetime
import ipaddress
from collections.abc import Callable
from contextlib import suppress

from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding
from OpenSSL import SSL, crypto

from trioetcd.wire.certificates.identity import identity_of
from trioetcd.wire.certificates.names import Identity
from trioetcd.wire.tls.engine import RECORD_BYTES, TLSFailure, read_more_records
from trioetcd.wire.tls.failure_messages import failure_words
from trioetcd.wire.tls.pyopenssl_memory import memory_of

LONG_AGO = datetime.datetime(1900, 1, 1)  # before any certificate
# OpenSSL's X509_V_ERR_… numbers; with the first two it knows only the peer's own certificate.
SELF_SIGNED, NO_ISSUER, NOT_YET_VALID, NONE = 18, 20, 9, 0

ChainVerifier = Callable[[list[x509.Certificate]], None]
"""Verifies the peer's certificate, the first of the list, with the others.  Raises TLSFailure."""


class UnknownAuthority(TLSFailure):
    """There is no chain from the certificate to a trusted authority."""


class IssuerNotShown(UnknownAuthority):
    """There may be a chain with a certificate that the peer has sent and OpenSSL does not show yet.

    A server's callback sees the chain that OpenSSL has built.  That lacks authorities whose key id
    differs from the one in the certificate.
    """


class PeerVerification:
    """The verification of one peer's certificate during the handshake.

    OpenSSL reports errors of dates last, from the top of the chain down, so all other certificates
    are known when it reports the peer's own.  The error that is not overruled determines the alert.
    """

    def __init__(self, verify: ChainVerifier) -> None:
        self._verify = verify
        self._chain: dict[int, x509.Certificate] = {}
        self.refusal: TLSFailure | None = None
        self.accepted: x509.Certificate | None = None

    def continues_handshake(
        self, connection: SSL.Connection, certificate: crypto.X509, error: int, depth: int
    ) -> bool:
        """Answer OpenSSL's callback: False, or an exception, ends the handshake."""
        if depth not in self._chain:
            self._chain[depth] = certificate.to_cryptography()
        if depth or error not in (SELF_SIGNED, NO_ISSUER, NOT_YET_VALID, NONE):
            return True
        if self.accepted is None and self.refusal is None:
            seen = [self._chain[depth] for depth in sorted(self._chain)]
            self.decide(seen + _sent_with_it(connection))
        if isinstance(self.refusal, IssuerNotShown):
            return True  # decided after the handshake, in `_result_of`
        # Here the alert is "unknown ca"; later errors give "bad certificate".
        if error in (SELF_SIGNED, NO_ISSUER):
            return not isinstance(self.refusal, UnknownAuthority)
        return self.refusal is None

    def decide(self, chain: list[x509.Certificate]) -> None:
        self.refusal = None
        try:
            self._verify(chain)
        except TLSFailure as refusal:
            self.refusal = refusal
        else:
            self.accepted = chain[0]


def verify_with_engine(context: SSL.Context) -> None:
    """Ask the peer for a certificate, and have it judged by the engine's `verify`."""
    context.set_verify(SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT, _ask_engine)
    store = context.get_cert_store()
    assert store is not None
    store.set_time(LONG_AGO)


def _ask_engine(
    connection: SSL.Connection, certificate: crypto.X509, error: int, depth: int, _: int
) -> bool:
    verification: PeerVerification = connection.get_app_data()
    return verification.continues_handshake(connection, certificate, error, depth)


def _sent_with_it(connection: SSL.Connection) -> list[x509.Certificate]:
    """Return the certificates that the peer has sent; on a server, only after the handshake."""
    return connection.get_peer_cert_chain(as_cryptography=True) or []


class PyOpenSSLEngine:
    """`TLSEngine`, of a server, or of a client that expects `server_name` in the certificate."""

    def __init__(
        self, context: SSL.Context, verify: ChainVerifier | None, server_name: str | None = None
    ) -> None:
        """`verify` is None if the context asks for no certificate."""
        self._ssl = SSL.Connection(context, None)
        self._verification = None if verify is None else PeerVerification(verify)
        self._ssl.set_app_data(self._verification)
        if server_name is None:
            self._ssl.set_accept_state()
        else:
            self._ssl.set_connect_state()
            if name := _sni(server_name):
                self._ssl.set_tlsext_host_name(name)
        self._memory = memory_of(self._ssl)
        self.feed = self._memory.feed
        self.drain = self._memory.drain
        # The peer's certificate, until `identity` is read
        self._accepted: x509.Certificate | None = None
        self._identity = Identity()
        self.is_drained = False
        self._is_open = False  # from the end of the handshake to the peer's closing alert
        self._ahead = b""  # plaintext that was decrypted before it was asked for
        self._has_ended = False  # the peer has sent its closing alert
        self._failure: TLSFailure | None = None  # to be raised once `_ahead` is read

    def do_handshake(self) -> bool:
        try:
            self._ssl.do_handshake()
        except SSL.WantReadError:
            return False
        except SSL.Error as error:
            refusal = None if self._verification is None else self._verification.refusal
            raise refusal or _failure_of(error) from error
        except Exception as defect:  # of the callback: OpenSSL has refused the certificate
            raise TLSFailure(f"tls: the certificate cannot be judged: {defect!r}") from defect
        if self._verification is not None:
            self._accepted = self._result_of(self._verification)
            self._verification = None
            self._ssl.set_app_data(None)  # from here on no certificate is accepted
        self._is_open = True
        return True

    def _result_of(self, verification: PeerVerification) -> x509.Certificate:
        """Raises TLSFailure."""
        if isinstance(verification.refusal, IssuerNotShown) and (own := self._own()):
            verification.decide([own, *_sent_with_it(self._ssl)])
        if verification.refusal is not None:
            raise verification.refusal
        if verification.accepted is None:
            # OpenSSL has not called back, as after a resumed session.
            raise TLSFailure("tls: the peer's certificate was not examined")
        return verification.accepted

    def _own(self) -> x509.Certificate | None:
        """The peer's own certificate."""
        return self._ssl.get_peer_certificate(as_cryptography=True)

    # -- Reading

    def read(self, limit: int) -> bytes | None:
        if self._ahead:
            data, self._ahead = self._ahead[:limit], self._ahead[limit:]
            return data
        data = self._decrypt(limit)
        self.is_drained = self._is_open and self._memory.is_empty
        if data:
            return data if self.is_drained else read_more_records(self._decrypt, data, limit)
        if self._failure is not None:
            raise self._failure
        return b"" if self._has_ended else None

    def _decrypt(self, limit: int) -> bytes:
        """Up to one record's plaintext; b"" if there is none, for whatever reason."""
        if not self._is_open or self._memory.is_empty:
            return b""  # during a handshake, OpenSSL would continue it without verification
        try:
            return self._memory.read(limit)
        except SSL.ZeroReturnError:
            self._has_ended = True
        except SSL.Error as error:
            self._failure = _failure_of(error)
            self._failure.__cause__ = error
        self._is_open = False
        return b""

    # -- Writing

    def write(self, data: bytes | memoryview) -> None:
        try:
            self._memory.write(data)
        except SSL.Error as error:
            raise _failure_of(error) from error

    def close(self) -> None:
        """Decrypt what has come, for later calls of `read`, and send the closing alert."""
        while data := self._decrypt(RECORD_BYTES):
            self._ahead += data
        self.is_drained = False
        if self._failure is None:
            with suppress(SSL.Error):  # the handshake has not been done
                self._ssl.shutdown()

    # -- What was agreed on

    @property
    def alpn(self) -> str:
        return self._ssl.get_alpn_proto_negotiated().decode()

    def identity(self) -> Identity:
        if self._accepted is not None:
            self._identity, self._accepted = identity_of(self._accepted), None
        return self._identity

    def peer_chain(self) -> list[bytes]:
        own = self._own()
        others = self._ssl.get_peer_cert_chain(as_cryptography=True) or []
        chain = [] if own is None else [own, *(one for one in others if one != own)]
        return [one.public_bytes(Encoding.DER) for one in chain]


def _sni(host: str) -> bytes:
    """Return the server name to send; empty for an IP address, RFC 6066 §3."""
    host = host.removeprefix("[").removesuffix("]").removesuffix(".")
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return host.encode("idna")
    return b""


def _failure_of(error: SSL.Error) -> TLSFailure:
    """Translate an error; pyOpenSSL gives "wrong version number" for WRONG_VERSION_NUMBER."""
    if isinstance(error, SSL.SysCallError):
        return TLSFailure("EOF")
    found = error.args[0] if error.args and isinstance(error.args[0], list) else []
    text = found[0][-1] if found else ""
    name = text.upper().replace(" ", "_")
    for prefix in ("SSL/TLS_ALERT", "TLS_ALERT"):
        if name.startswith(prefix):
            name = "SSLV3_ALERT" + name.removeprefix(prefix)
    return TLSFailure(failure_words(name) or "tls: the connection has failed")
