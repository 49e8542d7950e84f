"""One side of a TLS connection, without I/O: `TLSStream` moves its bytes.

OpenSSL runs the protocol and checks that the peer owns its certificate's key, but its verdict on
the chain is ignored: a `PeerVerifier` decides before any plaintext is read or written.  It cannot
run in OpenSSL's verify callback, which shows a server only the one chain that OpenSSL has built.
OpenSSL offers no call that sends an alert, so the engine builds the alert for a rejected peer.
Source: RFC 8446 §5.2, §6 and §7.3; SSL_CTX_set_verify(3), SSL_CTX_set_keylog_callback(3).
"""

import io
from collections.abc import Callable
from contextlib import suppress

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.ciphers.aead import AESGCM, ChaCha20Poly1305
from cryptography.hazmat.primitives.kdf.hkdf import HKDFExpand
from OpenSSL import SSL, crypto

from trioetcd.wire.certificates.names import OwnerNames, parse_ip
from trioetcd.wire.net.connection_problems import ConnectionProblem
from trioetcd.wire.tls.errors import PeerRefused, TLSFailure, failure_for
from trioetcd.wire.tls.records import buffers_of, clear_errors
from trioetcd.wire.tls.settings import RECORD_BYTES

type PeerVerifier = Callable[[list[bytes]], OwnerNames]
"""Validates the certificates that the peer has sent, in DER, its own first.  Raises PeerRefused."""


class TLSEngine:
    """A server's side, or a client's if `server_name` is given.

    Every method works on memory and returns at once.  After a `TLSFailure` only `drain` may be
    called, which returns the alert for the peer.
    """

    feed: Callable[[bytes], None]
    """Add bytes that the transport has received."""

    drain: Callable[[], bytes]
    """Return all bytes that are to be sent.  Any other method may produce some, even `read`."""

    def __init__(
        self,
        context: SSL.Context,
        verify: PeerVerifier | None,
        server_name: str | None = None,
        alpn: str = "h2",
    ) -> None:
        """`verify` is None if any peer is accepted; else `context` needs `defer_verification`."""
        self._ssl = SSL.Connection(context, None)
        self._is_client = server_name is not None
        if server_name is None:
            self._ssl.set_accept_state()
        else:
            self._ssl.set_connect_state()
            self._ssl.set_alpn_protos([alpn.encode()])
            if name := _sni(server_name):
                self._ssl.set_tlsext_host_name(name)
        self._verify = verify  # None once the peer is accepted
        self._buffers = buffers_of(self._ssl)
        self.feed, self.drain = self._buffers.feed, self._buffers.drain
        self.peer_names = OwnerNames()  # empty until the peer is verified
        self.presented: tuple[bytes, ...] = ()  # what was given to `verify`, whatever its verdict
        self.is_drained = False  # `read` would return None until the next `feed`
        self._is_open = False  # from the end of the handshake to the peer's closing alert
        self._read_ahead = b""  # plaintext that `close` has decrypted
        self._peer_has_closed = False
        self._failure: TLSFailure | None = None  # to be raised once `_read_ahead` is read

    # -- The handshake

    def do_handshake(self) -> bool:
        """Continue the handshake; False if it needs more bytes from the peer.

        With TLS 1.3 a client finishes before the server has seen its certificate, and learns of a
        rejection from its next `read`.

        Raises:
            TLSFailure: the handshake has failed, or the peer's certificate was rejected.
        """
        if self._failure is not None:
            raise self._failure
        is_done = self._continue_handshake()
        if self._verify is not None and (is_done or self._has_early_certificate()):
            self._verify_peer(self._verify)
        if is_done:
            self._ssl.set_app_data(None)  # the secret for an alert
            self._is_open = True
        return is_done

    def _continue_handshake(self) -> bool:
        """Raises TLSFailure."""
        try:
            self._ssl.do_handshake()
        except SSL.WantReadError:
            return False
        except SSL.Error as error:
            # A complaint about a certificate hides the fact that OpenSSL only waits for input.
            if self._ssl.want_read() and not _protocol_errors(error):
                return False
            raise _failure_of(error) from error
        clear_errors()
        return True

    def _has_early_certificate(self) -> bool:
        """With TLS 1.2 a client has the server's certificate a round trip before the end."""
        return (
            self._is_client
            and self._ssl.get_protocol_version() == SSL.TLS1_2_VERSION
            and self._ssl.get_peer_certificate() is not None
        )

    def _verify_peer(self, verify: PeerVerifier) -> None:
        """Raises PeerRefused."""
        try:
            self.presented = tuple(self.peer_chain())
            self.peer_names = verify(list(self.presented))
        except PeerRefused as refusal:
            self._reject(refusal)
            raise
        except Exception as bug:  # no peer's input may crash the member
            failure = PeerRefused(f"tls: the certificate cannot be verified: {bug!r}")
            self._reject(failure)
            raise failure from bug
        self._verify = None

    def _reject(self, refusal: PeerRefused) -> None:
        """Replace OpenSSL's output, which would complete the handshake, by an alert."""
        self._failure = refusal
        if self._ssl.get_protocol_version() == SSL.TLS1_2_VERSION:
            record = _plain_alert(refusal.alert)
        else:
            suite, secret = self._ssl.get_cipher_name() or "", self._ssl.get_app_data()
            record = _encrypted_alert(refusal.alert, suite, secret)
        self.drain = io.BytesIO(record).read

    @property
    def alpn(self) -> str:
        """The application protocol that both sides have agreed on; empty if there is none."""
        return self._ssl.get_alpn_proto_negotiated().decode()

    def peer_chain(self) -> list[bytes]:
        """Return the certificates that the peer has sent, in DER, its own first."""
        chain = self._ssl.get_peer_cert_chain() or []
        if not self._is_client:  # on a server, OpenSSL's list lacks the client's own
            own = self._ssl.get_peer_certificate()
            chain = [] if own is None else [own, *chain]
        return [crypto.dump_certificate(crypto.FILETYPE_ASN1, one) for one in chain]

    # -- Reading and writing

    def read(self, limit: int) -> bytes | None:
        """Return up to `limit` bytes of plaintext, from several records if they have arrived.

        None means that more bytes are needed; b"" that the peer has sent its closing alert.

        Raises:
            TLSFailure: the peer has sent another alert, or violated the protocol.
        """
        if self._read_ahead:
            data, self._read_ahead = self._read_ahead[:limit], self._read_ahead[limit:]
            return data
        data = self._decrypt(limit)
        self.is_drained = self._is_open and self._buffers.is_empty
        if data:
            return data if self.is_drained else self._with_more_records(data, limit)
        if self._failure is not None:
            raise self._failure
        return b"" if self._peer_has_closed else None

    def _with_more_records(self, data: bytes, limit: int) -> bytes:
        parts, size = [data], len(data)
        while size < limit and (data := self._decrypt(limit - size)):
            parts.append(data)
            size += len(data)
        return b"".join(parts)

    def _decrypt(self, limit: int) -> bytes:
        """Return up to one record's plaintext; b"" if there is none, for whatever reason."""
        if not self._is_open or self._buffers.is_empty:
            return b""  # during a handshake, OpenSSL would continue it without verification
        try:
            return self._buffers.read(limit)
        except SSL.ZeroReturnError:
            self._peer_has_closed = True
        except SSL.Error as error:
            self._failure = _failure_of(error)
            self._failure.__cause__ = error
        self._is_open = False
        return b""

    def write(self, data: bytes | memoryview) -> None:
        """Encrypt all of `data`, which is not empty, after the handshake.  Raises TLSFailure."""
        try:
            self._buffers.write(data)
        except SSL.Error as error:
            raise _failure_of(error) from error

    def close(self) -> None:
        """Produce the closing alert.  `read` still works afterwards, `write` does not."""
        # OpenSSL's shutdown fails on unread application data, so decrypt that first.
        while data := self._decrypt(RECORD_BYTES):
            self._read_ahead += data
        self.is_drained = False
        if self._failure is None:
            with suppress(SSL.Error):  # the handshake is incomplete
                self._ssl.shutdown()


def defer_verification(context: SSL.Context, *, is_server: bool) -> None:
    """Make OpenSSL require a certificate of the peer, and leave the verdict to the engine."""
    if is_server:  # a client ignores OpenSSL's verdict by default
        context.set_verify(SSL.VERIFY_PEER | SSL.VERIFY_FAIL_IF_NO_PEER_CERT, lambda *_: True)
    # The secret with which the peer decrypts our next record, when our handshake is done.
    wanted = b"SERVER_TRAFFIC_SECRET_0" if is_server else b"CLIENT_HANDSHAKE_TRAFFIC_SECRET"

    def keep_secret(connection: SSL.Connection, line: bytes) -> None:
        label, _, secret = line.split()
        if label == wanted:
            connection.set_app_data(bytes.fromhex(secret.decode()))

    context.set_keylog_callback(keep_secret)


def _sni(host: str) -> bytes:
    """Return the server name to send; empty for an IP address, RFC 6066 §3."""
    host = host.removeprefix("[").removesuffix("]").removesuffix(".")
    with suppress(UnicodeError):  # an invalid name matches no certificate either
        return b"" if parse_ip(host) else host.encode("idna")
    return b""


def _failure_of(error: SSL.Error) -> TLSFailure:
    if isinstance(error, SSL.SysCallError):
        return TLSFailure("EOF", ConnectionProblem.EOF)
    return failure_for(next(iter(_protocol_errors(error)), ""))


def _protocol_errors(error: SSL.Error) -> list[str]:
    """Return the reasons that OpenSSL's TLS layer gives; every fatal error has one."""
    return [reason for library, _, reason in _error_stack(error) if library == "SSL routines"]


def reasons_of(error: SSL.Error) -> list[str]:
    """Return the reasons that all of OpenSSL's layers give."""
    return [reason for _, _, reason in _error_stack(error)]


def _error_stack(error: SSL.Error) -> list[tuple[str, str, str]]:
    """Return the library, the function and the reason of each of OpenSSL's errors."""
    return error.args[0] if error.args and isinstance(error.args[0], list) else []


# -- Alerts

_FATAL = 2
_ALERT, _APPLICATION_DATA = 21, 23  # record types
_TAG_BYTES, _NONCE_BYTES = 16, 12


def _plain_alert(alert: int) -> bytes:
    return _record_header(_ALERT, 2) + bytes([_FATAL, alert])


def _encrypted_alert(alert: int, suite: str, secret: bytes) -> bytes:
    """Build the first TLS 1.3 record under `secret`.

    Its nonce is not reused on the wire: the records that OpenSSL has made with it are never sent.
    """
    digest = hashes.SHA384() if suite.endswith("SHA384") else hashes.SHA256()

    def derive(label: bytes, size: int) -> bytes:
        info = size.to_bytes(2) + bytes([len(label)]) + label + b"\0"
        return HKDFExpand(digest, size, info).derive(secret)

    key = derive(b"tls13 key", 16 if "AES_128" in suite else 32)
    cipher = ChaCha20Poly1305(key) if "CHACHA20" in suite else AESGCM(key)
    plaintext = bytes([_FATAL, alert, _ALERT])
    header = _record_header(_APPLICATION_DATA, len(plaintext) + _TAG_BYTES)
    return header + cipher.encrypt(derive(b"tls13 iv", _NONCE_BYTES), plaintext, header)


def _record_header(record_type: int, size: int) -> bytes:
    return bytes([record_type]) + b"\x03\x03" + size.to_bytes(2)
