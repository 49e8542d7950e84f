"""Access checks: the permissions that each kind of request needs.

The same checks run when a write is applied and when a read is served.
Pure.  Source: etcd server/etcdserver/apply/auth.go; v3_server.go (checkLeaseRenew …).
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from trioetcd.actors.auth.store import AuthStore
from trioetcd.actors.auth.tokens import Identity
from trioetcd.actors.lease.table import LeaseID, LeaseTable
from trioetcd.actors.mvcc.flat_txn import FlatTxn
from trioetcd.wire.pb import etcdserverpb

MAX_CACHED = 1000  # permitted lease accesses that are cached


class AccessChecks:
    """Checks of a user's requests, for when authentication is enabled.

    Every method raises an EtcdError if the request is not permitted.
    """

    def __init__(self, auth: AuthStore, leases: LeaseTable) -> None:
        self.auth = auth
        self._leases = leases
        self._permitted: set[tuple[Identity, LeaseID, bool]] = set()  # (user, lease, writes)
        self._cached_at = (0, 0)  # attachments and auth revision for which `_permitted` is true

    def range(self, identity: Identity, request: etcdserverpb.RangeRequest) -> None:
        self.auth.require_read(identity, request.key, request.range_end)

    def put(
        self, identity: Identity, request: etcdserverpb.PutRequest, *, lease: bool = True
    ) -> None:
        """Check a put.

        `lease`: a key may be attached only to a lease that the user could revoke.
        """
        self.auth.require_write(identity, request.key)
        if lease and request.lease:
            self.lease_write(identity, request.lease)
        if request.prev_kv:
            self.auth.require_read(identity, request.key)

    def delete_range(self, identity: Identity, request: etcdserverpb.DeleteRangeRequest) -> None:
        self.auth.require_write(identity, request.key, request.range_end)
        if request.prev_kv:
            self.auth.require_read(identity, request.key, request.range_end)

    def txn(
        self, identity: Identity, request: etcdserverpb.TxnRequest, *, leases: bool = True
    ) -> None:
        """Check both branches, whichever is taken, because the choice alone reveals something.

        `leases`: the leases of puts are checked, too.
        """
        for compare in request.compare:
            self.auth.require_read(identity, compare.key, compare.range_end)
        self._operations(identity, request.success, leases)
        self._operations(identity, request.failure, leases)

    def flat_txn(self, identity: Identity, txn: FlatTxn, *, leases: bool = True) -> None:
        """Like `txn`, for a decoded flat transaction."""
        for _, _, key, _ in txn[0]:
            self.auth.require_read(identity, key)
        for kind, key, _, lease, request in (*txn[1], *txn[2]):
            if request is not None:
                self._operation(identity, kind, request, leases)
            elif kind == "request_range":
                self.auth.require_read(identity, key)
            else:
                self.auth.require_write(identity, key)
                if lease and leases:
                    self.lease_write(identity, lease)

    def _operations(
        self, identity: Identity, operations: Iterable[etcdserverpb.RequestOp], leases: bool
    ) -> None:
        for operation in operations:
            if kind := operation.WhichOneof("request"):
                self._operation(identity, kind, getattr(operation, kind), leases)

    def _operation(self, identity: Identity, kind: str, request: Any, leases: bool) -> None:
        match kind:
            case "request_range":
                self.range(identity, request)
            case "request_put":
                self.put(identity, request, lease=leases)
            case "request_delete_range":
                self.delete_range(identity, request)
            case "request_txn":
                self.txn(identity, request, leases=leases)

    def lease_write(self, identity: Identity, lease: LeaseID) -> None:
        """Check that every key of a lease is writable, as a revoke or a renewal requires."""
        self._lease(identity, lease, write=True)

    def lease_read(self, identity: Identity, leases: Iterable[LeaseID]) -> None:
        """Check that every key of these leases is readable, which listing them requires."""
        for lease in leases:
            self._lease(identity, lease, write=False)

    def _lease(self, identity: Identity, lease: LeaseID, *, write: bool) -> None:
        """Check all keys of a lease.

        The result is cached, because one transaction may attach many keys to a lease that has many.
        """
        if self.auth.is_root(identity) or not self._leases.exists(lease):
            return
        now = self._leases.attachments, self.auth.revision
        if now != self._cached_at or len(self._permitted) > MAX_CACHED:
            self._permitted, self._cached_at = set(), now
        access = identity, lease, write
        if access not in self._permitted:
            self.auth.require_all(identity, self._leases.unordered_keys_of(lease), write=write)
            self._permitted.add(access)
