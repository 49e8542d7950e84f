"""Chooses an endpoint's probes so that they do not fill the log of Go's etcd.

The plain probe is a linearizable read without a token.  Members check permissions after the wait
for the majority, so even a refusal shows that they serve.  But Go's etcd takes the name in a client
certificate for the user of such a read, and logs an error with a stack trace if no user has that
name.  It also logs each token that it refuses.

So on a connection with a certificate, the probe carries the client's token.  Once a probe has been
refused in a way that is logged, a linearizable list of the members takes its place until there is
another token.  That is the second choice: etcd 3.4 and gRPC proxies respond to it without a
majority.  For that reason, and because a member that is behind makes a new token wait, an endpoint
in trouble always gets the plain probe.

Pure.  Source: etcd server/auth/store.go (AuthInfoFromCtx, isOpPermitted).
"""

from typing import NamedTuple

from trioetcd.wire.errors import AuthOldRevision, EtcdError, InvalidAuthToken, PermissionDenied
from trioetcd.wire.grpc.health_probe import (
    LOCAL_PROBE,
    MEMBERS_PATH,
    MEMBERS_PROBE,
    PROBE,
    PROBE_FIELDS,
    PROBE_PATH,
)
from trioetcd.wire.http2.headers import Headers


class Probe(NamedTuple):
    """The call that a probe makes."""

    path: str
    request: bytes
    token: Headers = ()

    @property
    def metadata(self) -> Headers:
        return PROBE_FIELDS + self.token


PLAIN = Probe(PROBE_PATH, PROBE)
LOCAL = Probe(PROBE_PATH, LOCAL_PROBE)  # serializable
MEMBERS = Probe(MEMBERS_PATH, MEMBERS_PROBE)


class ProbeChoice:
    """Remembers which token one endpoint has refused."""

    def __init__(self, *, has_certificate: bool) -> None:
        self._has_certificate = has_certificate
        self._refused: Headers | None = None

    def choose(self, token: Headers | None, *, is_troubled: bool) -> Probe:
        """`token` is None if the client has no other user than the name in its certificate."""
        if token is None or is_troubled:
            return PLAIN
        if not self._has_certificate:
            token = ()
        return MEMBERS if token == self._refused else PLAIN._replace(token=token)

    def note(self, probe: Probe, error: EtcdError | None) -> None:
        """Note the response to a probe."""
        is_unknown_name = isinstance(error, PermissionDenied) and not probe.token
        if is_unknown_name or isinstance(error, InvalidAuthToken | AuthOldRevision):
            self._refused = probe.token
