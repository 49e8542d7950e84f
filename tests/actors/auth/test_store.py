"""Users, roles, passwords and tokens, as etcd keeps them."""

import pytest

from tests.actors.auth.world import HASH, Rows, add, auth_store, enabled, grant, now
from trioetcd.actors.auth.store import READ, READWRITE, ROOT, WRITE
from trioetcd.wire.errors import (
    AuthFailed,
    AuthNotEnabled,
    InvalidAuthManagement,
    NoPasswordUser,
    PermissionDenied,
    PermissionNotGiven,
    PermissionNotGranted,
    RoleAlreadyExists,
    RoleEmpty,
    RoleNotFound,
    RoleNotGranted,
    RootRoleNotGranted,
    RootUserNotExist,
    UserAlreadyExists,
    UserEmpty,
    UserNotFound,
)
from trioetcd.wire.pb import etcdserverpb

# -- Users and roles


def test_a_new_store_is_at_revision_one_and_stores_it():
    rows = Rows()
    assert auth_store(rows).revision == 1
    assert rows.get("auth", b"authRevision") == bytes(7) + b"\1"
    assert auth_store(rows).revision == 1


def test_every_change_except_enabling_increments_the_revision():
    store = auth_store()
    add(store, ROOT)
    store.grant_role(ROOT, ROOT)
    before = store.revision
    assert before == 3
    store.enable()
    store.enable()
    assert store.revision == before
    store.grant_role(ROOT, ROOT)  # he has it
    assert store.revision == before
    store.disable()
    assert store.revision == before + 1
    store.disable()
    assert store.revision == before + 1


def test_rows_are_the_same_as_in_etcd():
    rows = Rows()
    store = enabled(rows)
    # name, password, roles, and options, which are there even if empty
    assert rows.get("authUsers", b"alice") == b"\n\5alice\x12\n" + HASH + b"\x1a\1r\x22\0"
    assert rows.get("authRoles", b"r") == b"\n\1r\x12\6\x12\1a\x1a\1c\x12\5\x08\1\x12\1b"
    assert rows.get("auth", b"authEnabled") == b"\1"
    store.disable()
    assert rows.get("auth", b"authEnabled") == b"\0"


def test_a_restored_store_is_the_same():
    rows = Rows()
    store = enabled(rows)
    again = auth_store(rows)
    assert (again.users, again.roles, again.revision, again.enabled) == (
        store.users,
        store.roles,
        store.revision,
        True,
    )
    again.require_read(now(again, "alice"), b"a", b"c")


def test_authentication_needs_a_user_root_with_the_role_root():
    store = auth_store()
    with pytest.raises(RootUserNotExist):
        store.enable()
    add(store, ROOT)
    with pytest.raises(RootRoleNotGranted):
        store.enable()


def test_user_names_are_unique_and_not_empty():
    store = enabled()
    with pytest.raises(UserEmpty):
        add(store, "")
    with pytest.raises(UserAlreadyExists):
        add(store, "alice")
    for act in (store.delete_user, store.roles_of):
        with pytest.raises(UserNotFound):
            act("nobody")


def test_role_names_are_unique_and_not_empty():
    store = enabled()
    with pytest.raises(RoleEmpty):
        store.add_role("")
    with pytest.raises(RoleAlreadyExists):
        store.add_role("r")
    for act in (store.delete_role, store.permissions_of):
        with pytest.raises(RoleNotFound):
            act("none")
    with pytest.raises(RoleNotFound):
        store.grant_role("alice", "none")
    with pytest.raises(RoleNotGranted):
        store.revoke_role("alice", "none")


def test_the_role_root_need_not_exist_to_be_granted():
    store = enabled()
    store.grant_role("alice", ROOT)
    store.require_root(now(store, "alice"))
    with pytest.raises(RoleNotFound):
        store.permissions_of(ROOT)
    store.add_role(ROOT)
    [shown] = store.permissions_of(ROOT)
    assert (shown.permType, shown.key, shown.range_end) == (READWRITE, b"", b"\0")


def test_root_stays_root_while_authentication_is_on():
    store = enabled()
    for act in (
        lambda: store.delete_user(ROOT),
        lambda: store.delete_role(ROOT),
        lambda: store.revoke_role(ROOT, ROOT),
    ):
        with pytest.raises(InvalidAuthManagement):
            act()
    store.disable()
    store.revoke_role(ROOT, ROOT)
    store.delete_user(ROOT)


def test_roles_of_a_user_are_in_order():
    store = enabled()
    for name in ("z", "a"):
        store.add_role(name)
        store.grant_role("alice", name)
    assert store.roles_of("alice") == ["a", "r", "z"]


def test_a_deleted_role_is_revoked_from_all_users():
    rows = Rows()
    store = enabled(rows)
    store.delete_role("r")
    assert store.roles_of("alice") == []
    assert auth_store(rows).roles_of("alice") == []
    with pytest.raises(PermissionDenied):
        store.require_read(now(store, "alice"), b"a")


def test_permissions_are_in_key_order_and_one_on_the_same_keys_is_replaced():
    store = enabled()
    grant(store, "r", READWRITE, b"a", b"c")
    grant(store, "r", READ, b"Z")
    shown = [(each.permType, each.key, each.range_end) for each in store.permissions_of("r")]
    assert shown == [(READ, b"Z", b""), (READWRITE, b"a", b"c"), (WRITE, b"b", b"")]


def test_of_several_permissions_on_a_key_only_the_first_is_replaced():
    """A range may therefore occur twice, as in etcd."""
    store = enabled()
    for end in (b"x", b"y", b"y"):
        grant(store, "r", WRITE, b"k", end)
    grant(store, "r", READ, b"k", b"x")
    shown = [(each.permType, each.range_end) for each in store.permissions_of("r")]
    assert shown[-3:] == [(READ, b"x"), (WRITE, b"y"), (WRITE, b"y")]
    store.revoke_permission("r", b"k", b"y")
    assert len(store.permissions_of("r")) == 3


def test_only_a_granted_permission_can_be_revoked():
    store = enabled()
    with pytest.raises(PermissionNotGranted):
        store.revoke_permission("r", b"a", b"")
    store.revoke_permission("r", b"a", b"c")
    assert [each.key for each in store.permissions_of("r")] == [b"b"]


def test_an_invalid_permission_is_refused():
    store = enabled()
    with pytest.raises(PermissionNotGiven):
        store.grant_permission(etcdserverpb.AuthRoleGrantPermissionRequest(name="r"))
    for key, end in ((b"", b""), (b"b", b"a")):
        with pytest.raises(InvalidAuthManagement):
            grant(store, "r", READ, key, end)
    with pytest.raises(RoleNotFound):
        grant(store, "none", READ, b"a")


# -- Passwords and tokens


def test_a_user_without_a_password_cannot_log_in():
    store = enabled()
    add(store, "cert", no_password=True)
    assert store.users["cert"].password == b""
    with pytest.raises(NoPasswordUser):
        store.password_of("cert")
    with pytest.raises(AuthFailed):
        store.authenticate("cert", "p", 1)
    with pytest.raises(AuthFailed):
        store.password_of("nobody")


def test_passwords_are_checked_only_while_authentication_is_on():
    store = auth_store()
    with pytest.raises(AuthNotEnabled):
        store.password_of("alice")
    with pytest.raises(AuthNotEnabled):
        store.authenticate("alice", "p", 1)


def test_a_token_is_its_prefix_and_the_index_of_its_entry():
    assert enabled().authenticate("alice", "abcdefghijklmnop", 71) == "abcdefghijklmnop.71"


@pytest.mark.parametrize("hashed", ["*", "é"])
def test_a_password_that_is_no_base64_is_refused(hashed: str):
    store = enabled()
    request = etcdserverpb.AuthUserChangePasswordRequest(name="alice", hashedPassword=hashed)
    with pytest.raises(NoPasswordUser):
        store.change_password(request)
    assert store.users["alice"].password == HASH
