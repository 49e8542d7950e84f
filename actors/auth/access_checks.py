"""Access checks: the permissions that each kind of request needs.

The same checks run when a write is applied and when a read is served.
Pure.  Source: etcd server/etcdserver/apply/auth.go; v3_server.go (checkLeaseRenew …).
"""

from collections.abc import Iterable
from typing import Any

from trioetcd.actors.auth.store import AuthStore
from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.lease.table import LeaseID, LeaseTable
from trioetcd.actors.mvcc.txn_request import Txn
from trioetcd.wire.pb import etcdserverpb

MAX_CACHED = 1000  # permitted lease accesses that are cached


class AccessChecks:
    """Checks of a user's requests, for when authentication is enabled.

    Every method raises an EtcdError if the request is not permitted.
    """

    def __init__(self, auth: AuthStore, leases: LeaseTable) -> None:
        self.auth = auth
        self._leases = leases
        self._permitted: set[tuple[Principal, LeaseID, bool]] = set()  # (user, lease, writes)
        # `_permitted` holds until a key is attached to a lease, or the auth revision changes.
        self._cached_at = (0, 0)  # the lease table's count of attachments, and that revision

    def range(self, principal: Principal, request: etcdserverpb.RangeRequest) -> None:
        self.auth.require_read(principal, request.key, request.range_end)

    def put(
        self, principal: Principal, request: etcdserverpb.PutRequest, *, lease: bool = True
    ) -> None:
        """Check a put.

        `lease`: a key may be attached only to a lease that the user could revoke.
        """
        self.auth.require_write(principal, request.key)
        if lease and request.lease:
            self.lease_write(principal, request.lease)
        if request.prev_kv:
            self.auth.require_read(principal, request.key)

    def delete_range(self, principal: Principal, request: etcdserverpb.DeleteRangeRequest) -> None:
        self.auth.require_write(principal, request.key, request.range_end)
        if request.prev_kv:
            self.auth.require_read(principal, request.key, request.range_end)

    def txn(self, principal: Principal, txn: Txn, *, leases: bool = True) -> None:
        """Check both branches, whichever is taken, because the choice alone reveals something.

        `leases`: the leases of puts are checked, too.
        """
        comparisons, success, failure = txn
        for _, _, key, range_end, _ in comparisons:
            self.auth.require_read(principal, key, range_end)
        for kind, key, _, lease, request in (*success, *failure):
            # `request` is None for an operation on one key without options.
            if request is not None:
                self._operation(principal, kind, request, leases)
            elif kind == "request_range":
                self.auth.require_read(principal, key)
            elif kind is not None:  # a put or a deletion
                self.auth.require_write(principal, key)
                if lease and leases:
                    self.lease_write(principal, lease)

    def _operation(
        self, principal: Principal, kind: str | None, request: Any, leases: bool
    ) -> None:
        match kind:
            case "request_range":
                self.range(principal, request)
            case "request_put":
                self.put(principal, request, lease=leases)
            case "request_delete_range":
                self.delete_range(principal, request)
            case "request_txn":
                self.txn(principal, request, leases=leases)

    def lease_write(self, principal: Principal, lease: LeaseID) -> None:
        """Check that every key of a lease is writable, as a revoke or a renewal requires."""
        self._lease(principal, lease, write=True)

    def lease_read(self, principal: Principal, leases: Iterable[LeaseID]) -> None:
        """Check that every key of these leases is readable, which listing them requires."""
        for lease in leases:
            self._lease(principal, lease, write=False)

    def _lease(self, principal: Principal, lease: LeaseID, *, write: bool) -> None:
        """Check all keys of a lease.

        The result is cached, because one transaction may attach many keys to a lease that has many.
        """
        if self.auth.is_root(principal) or not self._leases.exists(lease):
            return
        now = self._leases.attachments, self.auth.revision
        if now != self._cached_at or len(self._permitted) > MAX_CACHED:
            self._permitted, self._cached_at = set(), now
        access = principal, lease, write
        if access not in self._permitted:
            self.auth.require_all(principal, self._leases.unordered_keys_of(lease), write=write)
            self._permitted.add(access)
