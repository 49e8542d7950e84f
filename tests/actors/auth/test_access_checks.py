"""Permissions for the keys of a lease, which every put with that lease needs."""

from functools import partial

import pytest

from tests.actors.auth.world import Rows, add, enabled, grant, now
from trioetcd.actors.auth.access_checks import AccessChecks
from trioetcd.actors.auth.permissions import KeyRanges
from trioetcd.actors.lease.table import LeaseTable
from trioetcd.actors.mvcc.txn_request import decode_txn, txn_of
from trioetcd.wire.errors import AuthOldRevision, PermissionDenied
from trioetcd.wire.pb import authpb, etcdserverpb

KEYS = 1000


@pytest.fixture
def leases() -> LeaseTable:
    table = LeaseTable(Rows(), min_ttl=1)
    table.grant(7, 60)
    for number in range(KEYS):
        table.attach(7, b"a%03d" % number)
    return table


def test_a_lease_with_many_keys_is_checked_a_few_times_per_transaction(leases, monkeypatch):
    """Otherwise each put checks every key of the lease, which takes minutes for 100 puts and
    50,000 keys.
    """
    store = enabled()
    add(store, "ann")
    store.add_role("writer")
    grant(store, "writer", authpb.Permission.WRITE, b"a", b"b")
    store.grant_role("ann", "writer")
    who = now(store, "ann")
    looks = []
    cover = KeyRanges.cover
    monkeypatch.setattr(KeyRanges, "cover", lambda *asked: looks.append(asked) or cover(*asked))
    txn = etcdserverpb.TxnRequest()
    for number in range(100):
        txn.success.add().request_put.CopyFrom(
            etcdserverpb.PutRequest(key=b"ab%d" % number, lease=7)
        )
    checks = AccessChecks(store, leases)
    checks.txn(who, txn_of(txn))
    assert len(looks) < 110

    leases.attach(7, b"x")  # by another user
    with pytest.raises(PermissionDenied):
        checks.txn(who, txn_of(txn))
    leases.detach(7, b"x")
    checks.txn(who, txn_of(txn))
    store.revoke_role("ann", "writer")
    with pytest.raises(AuthOldRevision):
        checks.lease_write(who, 7)
    with pytest.raises(PermissionDenied):
        checks.lease_write(now(store, "ann"), 7)


@pytest.mark.parametrize("may_write", [False, True])
def test_a_cached_permission_for_a_lease_allows_no_other_kind_of_access(leases, may_write):
    store = enabled()
    add(store, "ann")
    store.add_role("role")
    kind = authpb.Permission.WRITE if may_write else authpb.Permission.READ
    grant(store, "role", kind, b"a", b"b")
    store.grant_role("ann", "role")
    checks, ann = AccessChecks(store, leases), now(store, "ann")
    read, write = partial(checks.lease_read, ann, [7]), partial(checks.lease_write, ann, 7)
    allowed, forbidden = (write, read) if may_write else (read, write)
    allowed()
    with pytest.raises(PermissionDenied):
        forbidden()


def test_both_forms_of_a_transaction_can_skip_the_check_of_leases(leases):
    """etcd 3.5 does not check them, and all members must reach the same result."""
    store = enabled()
    checks, alice = AccessChecks(store, leases), now(store, "alice")
    txn = etcdserverpb.TxnRequest(success=[{"request_put": {"key": b"b", "lease": 7}}])
    for form in (txn_of(txn), decode_txn(txn.SerializeToString())):
        checks.txn(alice, form, leases=False)
        with pytest.raises(PermissionDenied):
            checks.txn(alice, form)


def test_keys_in_several_permissions_are_checked_one_by_one():
    permitted = KeyRanges([(b"a", b"b"), (b"c", b"d")])
    assert permitted.cover_all([b"c1", b"a1", b"a2"])
    assert not permitted.cover_all([b"c1", b"a1", b"b1"])


def test_a_permission_cached_during_a_long_transaction_does_not_cover_its_keys(leases):
    store = enabled()
    add(store, "ann")
    store.add_role("reader")
    grant(store, "reader", authpb.Permission.READ, b"a", b"b")
    store.grant_role("ann", "reader")
    checks, ann = AccessChecks(store, leases), now(store, "ann")
    leases.begin_unpublished()
    leases.attach(7, b"secret")
    checks.lease_read(ann, [7])
    leases.publish()
    with pytest.raises(PermissionDenied):
        checks.lease_read(ann, [7])
