"""Why a connection could not be made, or has broken.

The messages of such errors are Go's, and are meant for people.  Code looks at the error's field
`problem`, which is set where the error arises: from an errno, from OpenSSL's reason, or by the
validation of a certificate.
"""

from enum import Enum, auto


class ConnectionProblem(Enum):
    """The failures that some caller treats in a way of its own."""

    OTHER = auto()

    UNKNOWN_HOST = auto()  # DNS says that the name does not exist
    REFUSED = auto()  # nothing listens at the address
    NO_SOCKET = auto()  # the file of a Unix socket does not exist
    TIMEOUT = auto()  # the server has not responded on a new connection
    EOF = auto()  # the peer has closed the connection instead of responding

    # This side has ended TLS.
    NOT_TLS = auto()  # the peer speaks another protocol
    UNKNOWN_AUTHORITY = auto()  # no trusted CA has signed the peer's certificate
    EXPIRED_CERTIFICATE = auto()  # the peer's certificate or its CA; or it is not valid yet
    INVALID_CERTIFICATE = auto()  # the peer's certificate has another flaw, or is missing
    OTHER_TLS = auto()

    # The peer has ended TLS with an alert (RFC 8446 §6.2).
    ALERT_CERTIFICATE_REQUIRED = auto()
    ALERT_BAD_CERTIFICATE = auto()
    ALERT_EXPIRED_CERTIFICATE = auto()
    ALERT_OTHER_CERTIFICATE = auto()  # such as an unknown CA
    ALERT_OTHER = auto()


# The peer rejects our certificate, or misses it.
CERTIFICATE_ALERTS = frozenset(
    {
        ConnectionProblem.ALERT_CERTIFICATE_REQUIRED,
        ConnectionProblem.ALERT_BAD_CERTIFICATE,
        ConnectionProblem.ALERT_EXPIRED_CERTIFICATE,
        ConnectionProblem.ALERT_OTHER_CERTIFICATE,
    }
)
ALERTS = CERTIFICATE_ALERTS | {ConnectionProblem.ALERT_OTHER}
# One side rejects the certificate of the other.
CERTIFICATE_PROBLEMS = CERTIFICATE_ALERTS | {
    ConnectionProblem.UNKNOWN_AUTHORITY,
    ConnectionProblem.EXPIRED_CERTIFICATE,
    ConnectionProblem.INVALID_CERTIFICATE,
}
# The peer has responded, and TLS has failed.
TLS_PROBLEMS = (
    ALERTS | CERTIFICATE_PROBLEMS | {ConnectionProblem.NOT_TLS, ConnectionProblem.OTHER_TLS}
)
