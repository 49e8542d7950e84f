"""The forms of the transaction that changes a plan's keys, all of them or none.  Pure.

Each changed key has a *guard*: a comparison with the `mod_revision` that the plan has seen, which
is 0 for an absent key.  It fails if the key was written, attached to a lease, created or deleted.

A server limits each list of a transaction to --max-txn-ops.  A nested transaction may use what its
parent's longest list leaves of that limit, so a tree of short lists holds many more writes.  But a
failed guard stops only the writes below it, and no more than --max-txn-ops guards fit above a
write.  So each leaf guards its own keys, and its `failure` branch puts a key with a lease that does
not exist.  A server evaluates all comparisons and checks the leases of all chosen branches before
it writes anything, so one failed guard makes the whole request fail with LeaseNotFound.

Comparisons of whole ranges at the root would be shorter.  But they miss a deletion, fail for other
clients' keys within the range, and need the permission to read those keys.
Source: etcd server/etcdserver/api/v3rpc/key.go (checkTxnRequest), server/etcdserver/txn/txn.go.
"""

from collections.abc import Sequence
from itertools import batched

from trioetcd.cli.tools.apply.plan import KeyChange
from trioetcd.client import KeyValue
from trioetcd.wire.pb import etcdserverpb

WIDTH = 8  # of the lists in a tree; 4,096 changes then need a --max-txn-ops of only 32


def flat(
    changes: Sequence[KeyChange], unchanged: Sequence[KeyValue] = ()
) -> etcdserverpb.TxnRequest:
    """It does not succeed if a guard fails.  The `unchanged` keys are guarded too."""
    return etcdserverpb.TxnRequest(
        compare=[_guard(one.key, one.old) for one in changes]
        + [_guard(kv.key, kv) for kv in unchanged],
        success=map(_write, changes),
    )


def nested(changes: Sequence[KeyChange], missing_lease: int) -> etcdserverpb.TxnRequest:
    """It does not succeed, or raises LeaseNotFound, if a guard fails."""
    level = [_leaf(some, missing_lease) for some in batched(changes, WIDTH, strict=False)]
    while len(level) > WIDTH:
        level = [_parent(some) for some in batched(level, WIDTH, strict=False)]
    root = _parent(level)
    root.compare.append(_guard(changes[0].key, changes[0].old))  # a trial needs a comparison
    return root


def operations_needed(request: etcdserverpb.TxnRequest) -> int:
    """The lowest --max-txn-ops that allows a request of either form."""
    own = max(len(request.compare), len(request.success))
    first = request.success[0]  # no later branch is larger
    return own + (operations_needed(first.request_txn) if first.HasField("request_txn") else 0)


def _leaf(changes: Sequence[KeyChange], missing_lease: int) -> etcdserverpb.TxnRequest:
    leaf = flat(changes)
    # The user may write this key, and no other leaf has it, which would make it a duplicate.
    leaf.failure.add(request_put=etcdserverpb.PutRequest(key=changes[0].key, lease=missing_lease))
    return leaf


def _parent(children: Sequence[etcdserverpb.TxnRequest]) -> etcdserverpb.TxnRequest:
    operations = [etcdserverpb.RequestOp(request_txn=child) for child in children]
    return etcdserverpb.TxnRequest(success=operations)


def _guard(key: bytes, old: KeyValue | None) -> etcdserverpb.Compare:
    revision = old.mod_revision if old else 0
    return etcdserverpb.Compare(key=key, target=etcdserverpb.Compare.MOD, mod_revision=revision)


def _write(change: KeyChange) -> etcdserverpb.RequestOp:
    key, _, value = change
    if value is None:
        return etcdserverpb.RequestOp(request_delete_range=etcdserverpb.DeleteRangeRequest(key=key))
    return etcdserverpb.RequestOp(request_put=etcdserverpb.PutRequest(key=key, value=value))
