"""TLS errors.  Their messages are those of Go's crypto/tls, which operators search for."""

from trioetcd.wire.net.connection_problems import ConnectionProblem
from trioetcd.wire.net.network import NetworkError, reason

BAD_CERTIFICATE, CERTIFICATE_EXPIRED, UNKNOWN_CA = 42, 45, 48  # alerts, RFC 8446 §6
SERVER_REVOKED = "the server's certificate was revoked"


class TLSError(Exception):
    """The TLS settings or their files cannot be used.  The message explains why in one line."""


class TLSFailure(Exception):
    """A handshake has failed, or a connection has broken."""

    def __init__(
        self, message: str, problem: ConnectionProblem = ConnectionProblem.OTHER_TLS
    ) -> None:
        super().__init__(message)
        self.problem = problem


class TransportClosed(TLSFailure):
    """The peer has closed the transport without a closing alert."""


class PeerRefused(TLSFailure):
    """The peer's certificate is invalid, or not allowed here."""

    def __init__(
        self, message: str, problem: ConnectionProblem = ConnectionProblem.INVALID_CERTIFICATE
    ) -> None:
        super().__init__(message, problem)

    @property
    def alert(self) -> int:
        """The alert with which Go's crypto/tls tells the peer why it is rejected."""
        if self.problem is ConnectionProblem.UNKNOWN_AUTHORITY:
            return UNKNOWN_CA
        is_expired = self.problem is ConnectionProblem.EXPIRED_CERTIFICATE
        return CERTIFICATE_EXPIRED if is_expired else BAD_CERTIFICATE


def handshake_words(error: BaseException) -> str:
    """Return in one line why a connection could not be made, or has broken."""
    return reason(_origin(error))


def problem_of(error: BaseException) -> ConnectionProblem:
    """Like `handshake_words`, for code that has to tell failures apart."""
    origin = _origin(error)
    if isinstance(origin, TLSFailure | NetworkError):
        return origin.problem
    return ConnectionProblem.OTHER


def _origin(error: BaseException) -> BaseException:
    """The failure of TLS or of the system behind an error of a stream, or else the error itself."""
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, TLSFailure | OSError):
        cause = cause.__cause__
    return cause or error


# -- OpenSSL's errors.  pyOpenSSL gives their reasons as names, and not as numbers.

_NOT_TLS = "tls: first record does not look like a TLS handshake", ConnectionProblem.NOT_TLS
_FAILURES = {  # Go's message and the problem, by OpenSSL's reason
    "http request": _NOT_TLS,
    "https proxy request": _NOT_TLS,
    "wrong version number": _NOT_TLS,
    "bad record type": _NOT_TLS,
    "peer did not return a certificate": (
        "tls: client didn't provide a certificate",
        ConnectionProblem.INVALID_CERTIFICATE,
    ),
    "no shared cipher": (
        "tls: no cipher suite supported by both client and server",
        ConnectionProblem.OTHER_TLS,
    ),
    "unsupported protocol": (
        "tls: client offered only unsupported versions",
        ConnectionProblem.OTHER_TLS,
    ),
    "unexpected eof while reading": ("EOF", ConnectionProblem.EOF),
    "": ("tls: the connection has failed", ConnectionProblem.OTHER_TLS),
}
_GO_ALERTS = {  # by OpenSSL's name of the alert, where Go has another one
    "bad record mac": "bad record MAC",
    "protocol version": "protocol version not supported",
    "unknown ca": "unknown certificate authority",
    "certificate expired": "expired certificate",
}
_ALERT_PROBLEMS = {  # by OpenSSL's name of the alert
    "certificate required": ConnectionProblem.ALERT_CERTIFICATE_REQUIRED,
    "bad certificate": ConnectionProblem.ALERT_BAD_CERTIFICATE,
    "certificate expired": ConnectionProblem.ALERT_EXPIRED_CERTIFICATE,
    "certificate revoked": ConnectionProblem.ALERT_OTHER_CERTIFICATE,
    "certificate unknown": ConnectionProblem.ALERT_OTHER_CERTIFICATE,
    "no certificate": ConnectionProblem.ALERT_OTHER_CERTIFICATE,
    "unknown ca": ConnectionProblem.ALERT_OTHER_CERTIFICATE,
    "unsupported certificate": ConnectionProblem.ALERT_OTHER_CERTIFICATE,
}


def failure_for(openssl_reason: str) -> TLSFailure:
    """Translate a reason such as "wrong version number" or "tlsv1 alert unknown ca"."""
    _, is_alert, alert = openssl_reason.partition(" alert ")
    if is_alert:
        problem = _ALERT_PROBLEMS.get(alert, ConnectionProblem.ALERT_OTHER)
        return TLSFailure(f"remote error: tls: {_GO_ALERTS.get(alert, alert)}", problem)
    if openssl_reason in _FAILURES:
        return TLSFailure(*_FAILURES[openssl_reason])
    return TLSFailure(f"tls: {openssl_reason}")
