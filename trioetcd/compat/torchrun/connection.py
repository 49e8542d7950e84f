"""Repeats requests through elections and outages, and explains errors in torchrun's terms."""

import logging
import time
from collections.abc import Callable

from trioetcd import blocking, errors
from trioetcd.client.errors import breakdown_of
from trioetcd.compat.torchrun.settings import Settings
from trioetcd.wire.net.connection_problems import CERTIFICATE_PROBLEMS, ConnectionProblem

RETRY_PAUSE_SECONDS = 0.2
ATTEMPT_SECONDS = 4.0  # leaves time to try another member before an agent's lease expires

_SILENCE = "Check the network, and that a majority of the members is running."
# What the user can do if a connection fails.
_CONNECTION_ADVICE = {
    ConnectionProblem.REFUSED: "Check --rdzv-endpoint, and that the cluster is running.",
    ConnectionProblem.TIMEOUT: _SILENCE,
    ConnectionProblem.UNKNOWN_AUTHORITY: "Give the cluster's CA as ca_cert in --rdzv-conf.",
    ConnectionProblem.ALERT_CERTIFICATE_REQUIRED: "Give ssl_cert and ssl_cert_key in --rdzv-conf.",
    ConnectionProblem.ALERT_BAD_CERTIFICATE: "Check ssl_cert and ssl_cert_key in --rdzv-conf.",
    ConnectionProblem.ALERT_EXPIRED_CERTIFICATE: (
        "Renew the certificate that is given as ssl_cert in --rdzv-conf."
    ),
}
# A part of a message that a server sends, and what the user can do about it.
_RESPONSE_ADVICE = {
    "deadline exceeded": _SILENCE,
    "unknown service": "--rdzv-endpoint needs the client port, which is usually 2379.",
    errors.UserEmpty.text: "Authentication is enabled: give user in --rdzv-conf.",
    errors.AuthFailed.text: "Check the password of the user {user!r}.",
    errors.PermissionDenied.text: "The user needs readwrite permission for the prefix {prefix}/.",
    errors.LeaseNotFound.text: "The job's keys have expired (ttl={ttl}): start the job again.",
}

log = logging.getLogger("trioetcd.torchrun")


class Connection:
    """A client that waits through outages, because torchrun ends a job at its first error."""

    def __init__(self, settings: Settings, failure: type[Exception]) -> None:
        """`failure` is the exception that `call` raises.  The connection opens on first use."""
        self._failure = failure
        self._settings = settings
        self._has_connected = False
        self.client = blocking.open_client(
            *settings.urls,
            user=settings.user,
            password=settings.password,
            tls=settings.tls,
            timeout=ATTEMPT_SECONDS,
        )

    def call[T](self, request: Callable[[blocking.Client], T]) -> T:
        """Run `request`, which must be safe to repeat, until it gets a response.

        Raises:
            failure: the cluster has refused the request, or `read_timeout` has passed.
        """
        patience = self._settings.read_timeout
        deadline = time.monotonic() + patience
        has_warned = False
        while True:
            try:
                result = request(self.client)
            except errors.EtcdError as error:
                cause = self._explain(error)
                if not self._is_temporary(error):
                    raise self._failure(cause) from None
                if time.monotonic() >= deadline:
                    raise self._failure(f"{cause} Gave up after read_timeout={patience}.") from None
                if not has_warned:
                    log.warning("%s Retrying for up to %d s.", cause, patience)
                    has_warned = True
                time.sleep(RETRY_PAUSE_SECONDS)
            else:
                self._has_connected = True
                return result

    def _is_temporary(self, error: errors.EtcdError) -> bool:
        if not self._has_connected and breakdown_of(error).problem in CERTIFICATE_PROBLEMS:
            return False  # a wrong setting, and not an outage
        return isinstance(error, errors.NoAnswer | errors.TooManyRequests)

    def _explain(self, error: errors.EtcdError) -> str:
        if isinstance(error, errors.CallTimeout) and isinstance(error.__cause__, errors.EtcdError):
            error = error.__cause__
        settings = self._settings
        advice = _advice(error).format(user=settings.user, prefix=settings.prefix, ttl=settings.ttl)
        return f"A request to etcd at {','.join(settings.urls)} failed: {error}. {advice}".rstrip()


def _advice(error: errors.EtcdError) -> str:
    """What the user can do about an error, with placeholders for settings; or nothing."""
    problem, was_reading = breakdown_of(error)
    if problem in _CONNECTION_ADVICE:
        return _CONNECTION_ADVICE[problem]
    if was_reading:
        return "If the cluster uses TLS, give ca_cert or protocol=https."
    if problem is ConnectionProblem.EOF:
        return "If the cluster does not use TLS, use http and no TLS files."
    return next((advice for part, advice in _RESPONSE_ADVICE.items() if part in str(error)), "")
