"""Words a member's refusal so that Go's client repeats the call at another member.

Go's client takes its endpoints in turn.  It repeats a read after any UNAVAILABLE, but a write only
after a text which says that the call was never sent.  So a member that refuses clients would fail
its share of all writes.  Go's proxy repeats nothing, but passes the text on to its own client.
"""

from trioetcd.wire.errors import MEMBER_REFUSALS, EtcdError, Refused, Status
from trioetcd.wire.grpc.go_clients import NEVER_SENT, is_go_client
from trioetcd.wire.grpc.server.service import Context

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
    if is_refusal and is_go_client(context.metadata):
        return Refused(Status.UNAVAILABLE, NEVER_SENT)
    return error
