"""TLS errors.  Their messages are those of Go's crypto/tls, which operators search for."""

from trioetcd.wire.net.network import reason

BAD_CERTIFICATE, CERTIFICATE_EXPIRED, UNKNOWN_CA = 42, 45, 48  # alerts, RFC 8446 §6


class TLSError(Exception):
    """The TLS settings or their files cannot be used.  The message explains why in one line."""


class TLSFailure(Exception):
    """A handshake has failed, or a connection has broken."""


class TransportClosed(TLSFailure):
    """The peer has closed the transport without a closing alert."""


class PeerRefused(TLSFailure):
    """The peer's certificate is invalid, or not allowed here."""

    def __init__(self, message: str, alert: int = BAD_CERTIFICATE) -> None:
        super().__init__(message)
        self.alert = alert


def handshake_words(error: BaseException) -> str:
    """Return in one line why a connection could not be made, or has broken."""
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, TLSFailure | OSError):
        cause = cause.__cause__
    return reason(cause or error)


_NOT_TLS = "tls: first record does not look like a TLS handshake"
_GO_MESSAGES = {  # by OpenSSL's reason
    "http request": _NOT_TLS,
    "https proxy request": _NOT_TLS,
    "wrong version number": _NOT_TLS,
    "bad record type": _NOT_TLS,
    "peer did not return a certificate": "tls: client didn't provide a certificate",
    "no shared cipher": "tls: no cipher suite supported by both client and server",
    "unsupported protocol": "tls: client offered only unsupported versions",
    "unexpected eof while reading": "EOF",
    "": "tls: the connection has failed",
}
_GO_ALERTS = {
    "bad record mac": "bad record MAC",
    "protocol version": "protocol version not supported",
    "unknown ca": "unknown certificate authority",
    "certificate expired": "expired certificate",
}


def go_message(openssl_reason: str) -> str:
    """Translate a reason such as "wrong version number" or "tlsv1 alert unknown ca"."""
    _, is_alert, alert = openssl_reason.partition(" alert ")
    if is_alert:
        return f"remote error: tls: {_GO_ALERTS.get(alert, alert)}"
    return _GO_MESSAGES.get(openssl_reason, f"tls: {openssl_reason}")
