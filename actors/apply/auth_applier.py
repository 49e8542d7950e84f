"""Applies entries about users and roles, and checks permissions once more.

While authentication is on, every entry is checked again when it is applied, for the user and the
auth revision in its header. Permissions may have changed since it was proposed, and all members
must come to the same result.
Source: etcd server/etcdserver/apply/auth.go, backend.go.
"""

from base64 import b64encode
from collections.abc import Callable, Mapping
from hashlib import sha256

from trioetcd.actors.apply.operation import FIELDS
from trioetcd.actors.auth.access_checks import AccessChecks
from trioetcd.actors.auth.passwords import DEFAULT_COST, SALT_BYTES, hash_password
from trioetcd.actors.auth.tokens import Principal
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.lenient_parser import parse

type Step = Callable[[bytes, Principal, int], bytes | None]
"""(request, user, log index) -> the response without its header, or None if that is all of it.

Raises EtcdError."""

NEED_ROOT = frozenset(
    FIELDS[name]
    for name in (
        "auth_enable",
        "auth_disable",
        "auth_user_add",
        "auth_user_delete",
        "auth_user_change_password",
        "auth_user_grant_role",
        "auth_user_revoke_role",
        "auth_user_list",
        "auth_role_add",
        "auth_role_delete",
        "auth_role_grant_permission",
        "auth_role_revoke_permission",
        "auth_role_list",
    )
)


class AuthApplier:
    """Maps each auth request to the method that applies it."""

    def __init__(self, checks: AccessChecks, are_rules_of_3_5: Callable[[], bool]) -> None:
        """`are_rules_of_3_5`: see `has_rules_of_3_5`."""
        self.checks = checks
        self.store = checks.auth
        self._are_rules_of_3_5 = are_rules_of_3_5
        steps: Mapping[str, Step] = {
            "authenticate": self._authenticate,
            "auth_enable": lambda _, user, index: self.store.enable(),
            "auth_disable": lambda _, user, index: self.store.disable(),
            "auth_status": lambda _, user, index: self._status(),
            "auth_user_add": self._user_add,
            "auth_user_get": self._user_get,
            "auth_user_list": lambda _, user, index: self._user_list(),
            "auth_user_delete": self._user_delete,
            "auth_user_change_password": self._user_change_password,
            "auth_user_grant_role": self._user_grant_role,
            "auth_user_revoke_role": self._user_revoke_role,
            "auth_role_add": self._role_add,
            "auth_role_get": self._role_get,
            "auth_role_list": lambda _, user, index: self._role_list(),
            "auth_role_delete": self._role_delete,
            "auth_role_grant_permission": self._role_grant_permission,
            "auth_role_revoke_permission": self._role_revoke_permission,
        }
        self.steps = {FIELDS[name]: step for name, step in steps.items()}

    def apply(self, number: int, payload: bytes, user: Principal, index: int) -> bytes:
        if number in NEED_ROOT:
            self.store.require_root(user)
        return self.steps[number](payload, user, index) or b""

    def _authenticate(self, payload: bytes, user: Principal, index: int) -> bytes:
        """Issue a token. The proposing member has checked the password."""
        request = parse(etcdserverpb.InternalAuthenticateRequest, payload)
        token = self.store.authenticate(request.name, request.simple_token, index)
        return etcdserverpb.AuthenticateResponse(token=token).SerializeToString()

    def _status(self) -> bytes:
        return etcdserverpb.AuthStatusResponse(
            enabled=self.store.enabled, authRevision=self.store.revision
        ).SerializeToString()

    def _user_add(self, payload: bytes, user: Principal, index: int) -> None:
        request = parse(etcdserverpb.AuthUserAddRequest, payload)
        _hash_plain(request, index)
        self.store.add_user(request)

    def _user_get(self, payload: bytes, user: Principal, index: int) -> bytes:
        """Return a user's roles. Only root may ask for another user's."""
        name = parse(etcdserverpb.AuthUserGetRequest, payload).name
        if name != user.username:
            self.store.require_root(user)
        roles = self.store.roles_of(name)
        return etcdserverpb.AuthUserGetResponse(roles=roles).SerializeToString()

    def _user_list(self) -> bytes:
        return etcdserverpb.AuthUserListResponse(users=sorted(self.store.users)).SerializeToString()

    def _user_delete(self, payload: bytes, user: Principal, index: int) -> None:
        request = parse(etcdserverpb.AuthUserDeleteRequest, payload)
        self.store.delete_user(request.name)

    def _user_change_password(self, payload: bytes, user: Principal, index: int) -> None:
        request = parse(etcdserverpb.AuthUserChangePasswordRequest, payload)
        _hash_plain(request, index)
        self.store.change_password(request)

    def _user_grant_role(self, payload: bytes, user: Principal, index: int) -> None:
        request = parse(etcdserverpb.AuthUserGrantRoleRequest, payload)
        self.store.grant_role(request.user, request.role)

    def _user_revoke_role(self, payload: bytes, user: Principal, index: int) -> None:
        request = parse(etcdserverpb.AuthUserRevokeRoleRequest, payload)
        self.store.revoke_role(request.name, request.role)

    def _role_add(self, payload: bytes, user: Principal, index: int) -> None:
        request = parse(etcdserverpb.AuthRoleAddRequest, payload)
        self.store.add_role(request.name)

    def _role_get(self, payload: bytes, user: Principal, index: int) -> bytes:
        """Return a role's permissions. Users may ask for their own roles, root for all."""
        role = parse(etcdserverpb.AuthRoleGetRequest, payload).role
        if not self.store.has_role(user.username, role):
            self.store.require_root(user)
        found = self.store.permissions_of(role)
        return etcdserverpb.AuthRoleGetResponse(perm=found).SerializeToString()

    def _role_list(self) -> bytes:
        return etcdserverpb.AuthRoleListResponse(roles=sorted(self.store.roles)).SerializeToString()

    def _role_delete(self, payload: bytes, user: Principal, index: int) -> None:
        request = parse(etcdserverpb.AuthRoleDeleteRequest, payload)
        self.store.delete_role(request.role)

    def _role_grant_permission(self, payload: bytes, user: Principal, index: int) -> None:
        request = parse(etcdserverpb.AuthRoleGrantPermissionRequest, payload)
        self.store.grant_permission(request, any_range=self._are_rules_of_3_5())

    def _role_revoke_permission(self, payload: bytes, user: Principal, index: int) -> None:
        request = parse(etcdserverpb.AuthRoleRevokePermissionRequest, payload)
        self.store.revoke_permission(request.role, request.key, request.range_end)


def _hash_plain(
    request: etcdserverpb.AuthUserAddRequest | etcdserverpb.AuthUserChangePasswordRequest,
    index: int,
) -> None:
    """Hash a plain password, which entries of etcd 3.4 contain.

    bcrypt takes tens of milliseconds, and cannot run on a thread here, because the
    entries behind this one may need the user. The salt is derived from the entry, so that a replay
    gives the same row.
    """
    if request.password and not request.hashedPassword:
        salt = sha256(f"{index} {request.name}".encode()).digest()[:SALT_BYTES]
        hashed = hash_password(request.password, DEFAULT_COST, salt)
        request.hashedPassword = b64encode(hashed).decode()
