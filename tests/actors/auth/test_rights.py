"""Permission checks, and the invalidation of tokens."""

import base64
import random
from collections.abc import Callable
from copy import deepcopy

import pytest

from tests.actors.auth.world import Rows, add, auth_store, enabled, grant, now, simple_tokens
from trioetcd.actors.auth.store import READ, READWRITE, ROOT, WRITE, AuthStore
from trioetcd.actors.auth.tokens import ANONYMOUS, Principal
from trioetcd.wire.errors import (
    AuthOldRevision,
    PermissionDenied,
    UserEmpty,
    UserNotFound,
)
from trioetcd.wire.pb import etcdserverpb

# -- Permissions of a user


def test_anonymous_requests_are_permitted_only_without_authentication():
    store = enabled()
    for check in (store.require_read, store.require_write):
        with pytest.raises(UserEmpty):
            check(ANONYMOUS, b"a")
    with pytest.raises(UserEmpty):
        store.require_root(ANONYMOUS)
    store.disable()
    store.require_read(ANONYMOUS, b"a")
    store.require_root(ANONYMOUS)


def test_a_user_has_the_permissions_of_its_roles():
    store = enabled()
    alice = now(store, "alice")
    store.require_read(alice, b"a", b"c")
    store.require_write(alice, b"b")
    for refused in (
        lambda: store.require_read(alice, b"a", b"\0"),
        lambda: store.require_read(alice, b"c"),
        lambda: store.require_write(alice, b"a"),
        lambda: store.require_root(alice),
    ):
        with pytest.raises(PermissionDenied):
            refused()


def test_a_principal_from_before_a_change_is_refused():
    store = enabled()
    alice = now(store, "alice")
    store.add_role("another")
    with pytest.raises(AuthOldRevision):
        store.require_read(alice, b"a")
    store.require_read(now(store, "alice"), b"a")


def test_a_deleted_user_has_no_permissions():
    store = enabled()
    ghost = Principal("ghost", store.revision)
    with pytest.raises(PermissionDenied):
        store.require_read(ghost, b"a")
    with pytest.raises(UserNotFound):
        store.require_root(ghost)


@pytest.mark.slow
def test_permissions_follow_every_change_of_users_and_roles():
    """Compared with a model, in which a permission is a pair (user, key) that a role of the
    user grants.
    """
    for seed in range(20):
        rng = random.Random(seed)
        rows = Rows()
        store = enabled(rows)
        users, roles, keys = ["u1", "u2", "u3"], ["r1", "r2", "r3"], [b"k1", b"k2", b"k3", b"k4"]
        for name in users:
            add(store, name)
        for name in roles:
            store.add_role(name)
        has: set[tuple[str, str]] = set()
        holds: dict[tuple[str, bytes], int] = {}
        for _ in range(100):
            user, role, key = rng.choice(users), rng.choice(roles), rng.choice(keys)
            match rng.randrange(5):
                case 0 if (user, role) in has:
                    store.revoke_role(user, role)
                    has.discard((user, role))
                case 1 if (role, key) in holds:
                    store.revoke_permission(role, key, b"")
                    del holds[role, key]
                case 2:
                    kind = rng.choice((READ, WRITE, READWRITE))
                    grant(store, role, kind, key)
                    holds[role, key] = kind
                case 3 if rng.random() < 0.2:
                    store = auth_store(rows)
                case _:
                    store.grant_role(user, role)
                    has.add((user, role))
            for user in users:
                for key in keys:
                    kinds = {holds.get((role, key)) for role in roles if (user, role) in has}
                    assert allows(store.require_read, store, user, key) == bool(
                        kinds & {READ, READWRITE}
                    )
                    assert allows(store.require_write, store, user, key) == bool(
                        kinds & {WRITE, READWRITE}
                    )


def allows(check, store: AuthStore, user: str, key: bytes) -> bool:
    try:
        check(now(store, user), key)
    except PermissionDenied:
        return False
    return True


# -- What a leader's snapshot says of users, and a member that starts


def changed_password(store: AuthStore) -> None:
    hashed = base64.b64encode(b"$2a$10$def").decode()
    store.change_password(
        etcdserverpb.AuthUserChangePasswordRequest(name="alice", hashedPassword=hashed)
    )


def made_anew(store: AuthStore) -> None:
    store.delete_user("alice")
    add(store, "alice")


def off_and_on(store: AuthStore) -> None:
    store.disable()
    store.enable()


@pytest.mark.parametrize("change", [changed_password, made_anew, off_and_on])
def test_tokens_are_invalidated_by_an_entry_and_by_a_snapshot(change: Callable[[AuthStore], None]):
    rows = Rows()
    leader = enabled(rows)
    behind = Rows()
    behind.buckets = deepcopy(rows.buckets)
    tokens = simple_tokens()
    follower = AuthStore(behind, tokens)
    token = follower.authenticate("alice", "x", 9)
    old = now(follower, "alice")
    follower.restore()
    assert tokens.identify(token, 1), "nothing has changed"

    change(leader)
    behind.buckets = deepcopy(rows.buckets)
    follower.restore()

    assert tokens.identify(token, 1) is None
    for store in (leader, follower, AuthStore(behind, simple_tokens())):
        with pytest.raises(AuthOldRevision):
            store.require_valid(old)
        store.require_valid(now(store, "alice"))


def test_signed_tokens_of_other_users_stay_valid():
    store = enabled()
    alice, root = now(store, "alice"), now(store, ROOT)
    changed_password(store)
    store.require_valid(root)
    with pytest.raises(AuthOldRevision):
        store.require_valid(alice)
