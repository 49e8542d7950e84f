"""Words a member's refusal so that Go's client repeats the call at another member.

Go's client takes its endpoints in turn.  It repeats a read after any UNAVAILABLE, but a write only
after one of two texts, with which old releases of grpc-go reported that a call was never sent.  So
a member that refuses clients would fail its share of all writes.
Source: etcd client/v3/retry.go (isSafeRetryMutableRPC), which is the same from 3.4 to 3.7.
"""

from trioetcd.wire.errors import MEMBER_REFUSALS, EtcdError, Refused, Status
from trioetcd.wire.grpc.metadata import has_user_agent
from trioetcd.wire.grpc.server.service import Context

NEVER_SENT = "there is no connection available"
# Go's client repeats these anyway, so they keep the text that shows an operator the cause.
_READS = {
    "/etcdserverpb.KV/Range",
    "/etcdserverpb.Cluster/MemberList",
    "/etcdserverpb.Maintenance/Status",
}


def as_sent(error: EtcdError, context: Context) -> EtcdError:
    """The error that the client of a unary call gets.

    Only MEMBER_REFUSALS change, because etcd lacks them, and they say that nothing was proposed.
    """
    is_refusal = isinstance(error, MEMBER_REFUSALS) and context.path not in _READS
    if is_refusal and has_user_agent(context.metadata, b"grpc-go/"):
        return Refused(Status.UNAVAILABLE, NEVER_SENT)
    return error
