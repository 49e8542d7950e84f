"""Translates OpenSSL's errors into the words of Go's crypto/tls, which operators search for.

OpenSSL gives a reason, such as `WRONG_VERSION_NUMBER`, or for a refused certificate one of its
X509_V_ERR_… numbers.
"""

from __future__ import annotations

from trioetcd.wire.net.network import reason
from trioetcd.wire.tls.engine import TLSFailure

_VERIFY_WORDS = {
    9: "certificate has expired or is not yet valid",
    10: "certificate has expired or is not yet valid",
    18: "certificate signed by unknown authority",
    19: "certificate signed by unknown authority",
    20: "certificate signed by unknown authority",
    21: "certificate signed by unknown authority",
    26: "certificate specifies an incompatible key usage",
}  # by OpenSSL's X509_V_ERR_ numbers

_REASON_WORDS = {
    "HTTP_REQUEST": "tls: first record does not look like a TLS handshake",
    "HTTPS_PROXY_REQUEST": "tls: first record does not look like a TLS handshake",
    "WRONG_VERSION_NUMBER": "tls: first record does not look like a TLS handshake",
    "BAD_RECORD_TYPE": "tls: first record does not look like a TLS handshake",
    "PEER_DID_NOT_RETURN_A_CERTIFICATE": "tls: client didn't provide a certificate",
    "NO_SHARED_CIPHER": "tls: no cipher suite supported by both client and server",
    "UNSUPPORTED_PROTOCOL": "tls: client offered only unsupported versions",
    "SSLV3_ALERT_BAD_RECORD_MAC": "remote error: tls: bad record MAC",
    "TLSV1_ALERT_PROTOCOL_VERSION": "remote error: tls: protocol version not supported",
    "TLSV1_ALERT_UNKNOWN_CA": "remote error: tls: unknown certificate authority",
    "SSLV3_ALERT_CERTIFICATE_EXPIRED": "remote error: tls: expired certificate",
    "UNEXPECTED_EOF_WHILE_READING": "EOF",
}


def failure_words(reason: str) -> str:
    """Translate OpenSSL's reason for an error; empty if there is none."""
    if reason in _REASON_WORDS or not reason:
        return _REASON_WORDS.get(reason, "")
    _, is_alert, alert = reason.partition("_ALERT_")  # SSLV3_ALERT_…: an alert from the peer
    return f"{'remote error: ' * bool(is_alert)}tls: {(alert or reason).lower().replace('_', ' ')}"


def refusal_words(code: int, message: str) -> str:
    """Translate OpenSSL's number and text for a certificate that failed verification."""
    return f"tls: failed to verify certificate: x509: {_VERIFY_WORDS.get(code, message)}"


def handshake_words(error: BaseException) -> str:
    """Return in one line why a connection could not be made, or has broken."""
    cause: BaseException | None = error
    while cause is not None and not isinstance(cause, TLSFailure | OSError):
        cause = cause.__cause__
    return reason(cause or error)
