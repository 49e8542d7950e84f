"""What a failed call means.  The clients, recipes, commands and the proxy all ask `classify`.

A failure raises three independent questions:

- What has become of the request?  A write may be sent again only if it cannot take effect twice.
- Is the endpoint to blame?  Then another endpoint may do better, and this one should be probed.
- Does the failure pass by itself?  Then a watch or a worker waits, instead of ending.

For example, a reverse proxy responds with HTTP 500 because its member is restarting.  It may have
forwarded the request, the endpoint is to blame, and the restart will end.  So a read is repeated,
a watch resumes, and a write raises `MaybeApplied`.

The rule is safe because only evidence rules out that a request was applied: the transport has not
delivered it, or the response is one that servers give instead of applying a request.

The other functions turn what has arrived into an error, which is a `NoAnswer` if it comes from
an outage.  Source: grpc/doc/statuscodes.md, http-grpc-status-mapping.md, PROTOCOL-HTTP2.md
("Errors"); etcd client/v3/retry.go, watch.go (isHaltErr).  The messages are grpc-go's.
"""

from enum import Enum, auto
from typing import NamedTuple

from trioetcd.wire.errors import (
    BY_TEXT,
    MEMBER_REFUSALS,
    EtcdError,
    NoAnswer,
    NoLeader,
    NotEnoughStartedMembers,
    NotSupportedForLearner,
    QuotaExceeded,
    Refused,
    Status,
    TooManyRequests,
    Unanswered,
    UnhealthyCluster,
)
from trioetcd.wire.grpc.client.errors import (
    CallReset,
    ChannelClosed,
    NotGRPC,
    UnansweredNotGRPC,
    Unseen,
)
from trioetcd.wire.grpc.go_clients import NEVER_SENT
from trioetcd.wire.http2.frames import Code


class Fate(Enum):
    """What has become of a request."""

    UNSEEN = auto()  # no server has processed it, and none will
    UNKNOWN = auto()  # it may have been applied, or may still be
    REFUSED = auto()  # a server has seen it, and has not applied it


class Failure(NamedTuple):
    """The meaning of an error."""

    fate: Fate
    blames_endpoint: bool = False  # another endpoint may serve the same request
    is_transient: bool = False  # the same request may succeed later, without anyone's help

    def may_repeat(self, is_write: bool) -> bool:
        """Whether another attempt within the same call is both promising and safe."""
        is_safe = not is_write or self.fate is not Fate.UNKNOWN
        return self.blames_endpoint and self.is_transient and is_safe


_REFUSAL = Failure(Fate.REFUSED)
# With the statuses below, a write may already be in the log, and may still be applied.  etcd uses
# all other statuses only for requests that it has not applied.
_BY_STATUS = {
    Status.UNAVAILABLE: Failure(Fate.UNKNOWN, blames_endpoint=True, is_transient=True),
    Status.CANCELLED: Failure(Fate.UNKNOWN, blames_endpoint=True, is_transient=True),
    Status.DEADLINE_EXCEEDED: Failure(Fate.UNKNOWN, is_transient=True),  # the caller has set it
    Status.INTERNAL: Failure(Fate.UNKNOWN, is_transient=True),  # also for a malformed request
    Status.UNKNOWN: Failure(Fate.UNKNOWN),  # any error that etcd has given no status
}
# Go's etcd passes these errors of Raft on without a status, while a member stops or hands over.
_HANDOVER = "raft proposal dropped", "raft: stopped"


def classify(error: EtcdError) -> Failure:
    """Return the meaning of an error of a channel, or of the client."""
    # These are raised before a write is proposed, whatever their status suggests.
    if isinstance(error, NoLeader) or is_member_refusal(error):
        return Failure(Fate.REFUSED, blames_endpoint=True, is_transient=True)
    if isinstance(error, TooManyRequests | UnhealthyCluster | NotEnoughStartedMembers):
        return Failure(Fate.REFUSED, is_transient=True)
    if isinstance(error, NotSupportedForLearner):
        return Failure(Fate.REFUSED, blames_endpoint=True)

    if error.status is Status.UNKNOWN and error.text in _HANDOVER:
        return _BY_STATUS[Status.UNAVAILABLE]

    fate, blames_endpoint, _ = _BY_STATUS.get(error.status, _REFUSAL)
    if not isinstance(error, NoAnswer):  # etcd's own response, or a web server's
        return Failure(fate, blames_endpoint=isinstance(error, NotGRPC))
    fate = Fate.UNKNOWN if getattr(error, "maybe_sent", True) else Fate.UNSEEN
    if _is_due_to(error, ChannelClosed):
        return Failure(fate)
    # The status of a reset or an HTTP response is made up by the client, and says little.
    blames_endpoint = blames_endpoint or _is_due_to(error, CallReset, NotGRPC)
    return Failure(fate, blames_endpoint, is_transient=True)


def is_member_refusal(error: EtcdError) -> bool:
    """Whether a member refuses clients.  Go's proxy passes on the error for Go's client."""
    return isinstance(error, MEMBER_REFUSALS) or error.text == NEVER_SENT


def _is_due_to(error: BaseException | None, *kinds: type[EtcdError]) -> bool:
    """Whether the error is of such a class, or wraps one as `MaybeApplied` does."""
    return isinstance(error, kinds) or (
        isinstance(error, Refused) and _is_due_to(error.__cause__, *kinds)
    )


def from_status(status: Status, text: str) -> EtcdError:
    """Return the error that a server has sent.

    It is looked up by its text, because releases differ in the status of some errors.  If the
    server has sent another status or text than the class has, the error's `__cause__` has those.
    """
    known = BY_TEXT.get(text)
    if known is not None:
        error = known()
        if (status, text) != (known.status, known.text):
            error.__cause__ = Refused(status, text)
        return error
    if text.startswith(QuotaExceeded.START):
        return QuotaExceeded(text)
    is_outage = _BY_STATUS.get(status, _REFUSAL).is_transient or text in _HANDOVER
    kind = Unanswered if is_outage else Refused
    return kind(status, text)


_BY_HTTP_STATUS = {
    b"400": Status.INTERNAL,
    b"401": Status.UNAUTHENTICATED,
    b"403": Status.PERMISSION_DENIED,
    b"404": Status.UNIMPLEMENTED,
    b"429": Status.UNAVAILABLE,
    b"502": Status.UNAVAILABLE,
    b"503": Status.UNAVAILABLE,
    b"504": Status.UNAVAILABLE,
}
# With these, proxies report a request that was cut short, timed out, throttled or cancelled.
_INTERRUPTIONS = b"400", b"408", b"429", b"499"


def from_http_status(http_status: bytes, content_type: bytes) -> EtcdError | None:
    """Return the error for response headers without a gRPC status; None if one will follow."""
    if http_status != b"200":
        status = _BY_HTTP_STATUS.get(http_status, Status.UNKNOWN)
        shown = _http_status_text(http_status.decode("ascii", "replace"))
        is_outage = http_status.startswith(b"5") or http_status in _INTERRUPTIONS
        kind = UnansweredNotGRPC if is_outage else NotGRPC
        return kind(status, f"unexpected HTTP status code received from server: {shown}")
    if not content_type.startswith(b"application/grpc"):
        shown = content_type.decode("ascii", "replace")
        text = f'unexpected HTTP status code received from server: 200 (OK); content-type "{shown}"'
        return NotGRPC(Status.UNKNOWN, text)
    return None


def _http_status_text(code: str) -> str:
    from http import HTTPStatus  # loaded only when it is needed

    try:
        return f"{code} ({HTTPStatus(int(code)).phrase})"
    except ValueError:
        return code


_BY_CODE = {
    Code.REFUSED_STREAM: Status.UNAVAILABLE,
    Code.CANCEL: Status.CANCELLED,
    Code.ENHANCE_YOUR_CALM: Status.RESOURCE_EXHAUSTED,
    Code.INADEQUATE_SECURITY: Status.PERMISSION_DENIED,
}


def reset_error(code: int) -> EtcdError:
    """Return the error for RST_STREAM.  After REFUSED_STREAM the call may be repeated."""
    try:
        name = Code(code).name
    except ValueError:
        name = str(code)
    text = f"stream terminated by RST_STREAM with error code: {name}"
    if code == Code.REFUSED_STREAM:
        return Unseen(text)
    return CallReset(_BY_CODE.get(code, Status.INTERNAL), text)  # type: ignore[call-overload]
