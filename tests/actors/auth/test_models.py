"""Every request needs exactly its permissions, and every change takes effect and is stored."""

from functools import partial

import pytest

from tests.actors.auth.world import (
    HASH,
    Rows,
    add,
    change_password,
    enabled,
    grant,
    now,
    simple_tokens,
)
from trioetcd.actors.auth.access_checks import MAX_CACHED, AccessChecks
from trioetcd.actors.auth.permissions import KeyRanges
from trioetcd.actors.auth.store import READ, ROOT, WRITE, AuthStore
from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.lease.table import LeaseTable
from trioetcd.actors.mvcc.txn_request import decode_txn, txn_of
from trioetcd.wire.errors import AuthFailed, AuthOldRevision, PermissionDenied, UserNotFound
from trioetcd.wire.pb import etcdserverpb

KEY, RANGE, LEASE = {"key": b"k"}, {"key": b"k", "range_end": b"m"}, 7
RIGHTS = {
    "read-key": (READ, b"k"),
    "read-rest": (READ, b"k\0", b"m"),
    "write-key": (WRITE, b"k"),
    "write-rest": (WRITE, b"k\0", b"m"),
    "write-x": (WRITE, b"x"),  # the lease has the keys x and z
    "write-z": (WRITE, b"z"),
}


def raises(error: type[Exception], function, *arguments) -> bool:
    try:
        function(*arguments)
    except error:
        return True
    return False


def needed_rights(method: str, request, **options) -> set[str]:
    """The rights without which a user is refused, although it has all others."""
    needed, leases = set(), LeaseTable(Rows(), min_ttl=1)
    leases.grant(LEASE, 60)
    for key in (b"x", b"z"):
        leases.attach(LEASE, key)
    for missing in RIGHTS:
        store = enabled()
        for name in RIGHTS.keys() - {missing}:
            store.add_role(name)
            grant(store, name, *RIGHTS[name])
            store.grant_role("alice", name)
        check = partial(getattr(AccessChecks(store, leases), method), **options)
        check(now(store, ROOT), request)
        if raises(PermissionDenied, check, now(store, "alice"), request):
            needed.add(missing)
    return needed


@pytest.mark.quick(2)
@pytest.mark.parametrize(
    ("kind", "fields", "rights"),
    [
        ("compare", KEY, "read-key"),
        ("compare", RANGE, "read-key read-rest"),
        ("range", KEY, "read-key"),
        ("range", RANGE, "read-key read-rest"),
        ("put", KEY, "write-key"),
        ("put", KEY | {"lease": LEASE + 1}, "write-key"),
        ("put", KEY | {"lease": LEASE}, "write-key write-x write-z"),
        ("put", KEY | {"lease": LEASE, "prev_kv": True}, "write-key read-key write-x write-z"),
        ("delete_range", KEY, "write-key"),
        ("delete_range", RANGE, "write-key write-rest"),
        ("delete_range", RANGE | {"prev_kv": True}, "write-key write-rest read-key read-rest"),
    ],
)
def test_an_operation_needs_the_same_rights_wherever_it_stands(kind, fields, rights):
    expected, field = set(rights.split()), f"request_{kind}"
    if kind == "compare":
        txns = [{"compare": [fields | {"version": 1}]}]
    else:
        request = getattr(etcdserverpb.RequestOp(**{field: fields}), field)
        assert needed_rights(kind, request) == expected
        txns = [{branch: [{field: fields}]} for branch in ("success", "failure")]
    for parts in (*txns, {"failure": [{}, {"request_txn": txns[0]}]}):
        txn = etcdserverpb.TxnRequest(**parts)
        for form in (txn_of(txn), decode_txn(txn.SerializeToString())):
            if form is not None:
                assert needed_rights("txn", form) == expected
                assert needed_rights("txn", form, leases=False) == expected - {
                    "write-x",
                    "write-z",
                }


def test_a_cached_permission_holds_for_no_other_user_or_lease_and_the_cache_is_bounded():
    store, leases = enabled(), LeaseTable(Rows(), min_ttl=1)
    add(store, "bob")
    for lease in range(1, MAX_CACHED + 9):
        leases.grant(lease, 60)
    leases.attach(1, b"b")
    leases.attach(2, b"secret")
    checks, alice = AccessChecks(store, leases), now(store, "alice")
    checks.lease_write(alice, 1)
    assert raises(PermissionDenied, checks.lease_write, alice, 2)
    assert raises(PermissionDenied, checks.lease_write, now(store, "bob"), 1)
    checks.lease_write(Principal(ROOT, store.revision - 1), 2)
    checks.lease_read(alice, range(3, MAX_CACHED + 9))
    assert len(checks._permitted) <= MAX_CACHED


def test_permissions_for_single_keys_cover_a_lease_with_these_keys():
    store = enabled()
    for key in (b"1", b"3"):
        grant(store, "r", WRITE, key)
    store.require_all(now(store, "alice"), [b"1", b"3"], write=True)
    assert raises(PermissionDenied, store.require_read, now(store, ""), b"a")


def test_an_invalid_range_from_an_earlier_release_is_stored_and_permits_nothing():
    store, permission = enabled(), {"key": b"z", "range_end": b"y"}
    request = etcdserverpb.AuthRoleGrantPermissionRequest(name="r", perm=permission)
    store.grant_permission(request, any_range=True)
    assert store.permissions_of("r")[-1] == request.perm
    assert raises(PermissionDenied, store.require_read, now(store, "alice"), b"z")


def test_ranges_with_the_same_start_are_merged_even_if_one_has_no_end():
    assert KeyRanges([(b"a", b"b"), (b"a", b"\0")]).cover(b"z", b"")


@pytest.mark.parametrize(
    ("change", "readable", "logs_out"),
    [
        (lambda store: add(store, "bob"), b"a", False),
        (lambda store: store.add_role("s"), b"a", False),
        (lambda store: store.delete_role("r"), b"", False),
        (lambda store: store.revoke_role("alice", "r"), b"", False),
        (lambda store: store.grant_role("alice", ROOT), b"az", False),
        (lambda store: grant(store, "r", READ, b"z"), b"az", False),
        (lambda store: store.revoke_permission("r", b"a", b"c"), b"", False),
        (lambda store: change_password(store, ROOT), b"a", False),
        (lambda store: change_password(store, "alice"), b"a", True),
        (lambda store: store.delete_user("alice"), b"", True),
        (lambda store: store.disable(), b"az", True),
    ],
)
def test_a_change_takes_effect_at_once_and_on_a_member_that_restores_it(change, readable, logs_out):
    rows, tokens = Rows(), simple_tokens()
    other, store = enabled(rows), AuthStore(rows, tokens)
    token, before = store.authenticate("alice", "p", 1), now(store, "alice")
    store.restore()  # of the same state, which ends no session
    for one in (store, other):
        one.require_read(before, b"a")  # fills the caches
    change(store)
    other.restore()
    assert (other.users, other.roles, other.enabled) == (store.users, store.roles, store.enabled)
    for one in (store, other):
        assert one.revision == before.revision + 1
        for key in (b"a", b"z"):
            assert raises(PermissionDenied, one.require_read, now(one, "alice"), key) == (
                key not in readable
            )
    assert (tokens.identify(token, store.revision) is None) == logs_out
    assert raises(AuthOldRevision, store.require_valid, before) == logs_out
    assert raises(AuthOldRevision, other.require_valid, before)


def test_a_new_password_replaces_the_old_one_unless_the_user_has_none():
    store = enabled()
    add(store, "cert", no_password=True)
    for name in ("alice", "cert"):
        change_password(store, name)
    assert [store.password_of(name) for name in (ROOT, "alice")] == [HASH, b"new"]
    assert store.users["cert"].password == b""
    assert raises(AuthFailed, store.authenticate, "nobody", "p", 1)
    assert raises(UserNotFound, change_password, store, "nobody")


def test_only_the_role_root_of_the_user_root_is_protected():
    store = enabled()
    for name, role in ((ROOT, "r"), ("alice", ROOT)):
        store.grant_role(name, role)
        store.require_all(now(store, name), [b"x", b"z"], write=True)
        store.revoke_role(name, role)
    assert [store.is_root(now(store, name)) for name in (ROOT, "alice", "x")] == [
        True,
        False,
        False,
    ]
    assert "x" not in store._roots, "strangers could fill the cache"
    store.disable()
    store.add_role(ROOT)
    store.delete_role(ROOT)
    assert store.roles_of(ROOT) == []
    assert store.is_root(now(store, "x"))
