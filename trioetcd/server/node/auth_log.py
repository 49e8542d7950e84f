"""Logs changes of users and roles, on every member, with etcd's messages.

Source: etcd server/auth/store.go.
"""

from __future__ import annotations

from collections.abc import Callable

from trioetcd.actors.apply.operation import FIELDS
from trioetcd.actors.auth.store import AuthStore
from trioetcd.wire.pb import authpb, etcdserverpb
from trioetcd.wire.pb.lenient_parser import parse
from trioetcd.wire.pb.pool import word_of
from trioetcd.wire.support.log import Log


class AuthLog:
    """Writes a line for each applied request about users and roles."""

    def __init__(self, store: AuthStore, log: Log) -> None:
        self._store = store
        self._log = log
        self._enabled = store.enabled
        self._roles = self._roles_now()
        steps: dict[str, Callable[[bytes], None]] = {
            "auth_enable": self._switched,
            "auth_disable": self._switched,
            "auth_user_add": self._user_added,
            "auth_user_delete": self._user_deleted,
            "auth_user_change_password": self._password_changed,
            "auth_user_grant_role": self._role_granted,
            "auth_user_revoke_role": self._role_revoked,
            "auth_role_add": self._role_added,
            "auth_role_delete": self._role_deleted,
            "auth_role_grant_permission": self._permission_granted,
            "auth_role_revoke_permission": self._permission_revoked,
        }
        self._steps = {FIELDS[name]: step for name, step in steps.items()}

    def applied(self, number: int, payload: bytes) -> None:
        """Log a request that was applied; `field` is its field in InternalRaftRequest."""
        step = self._steps.get(number)
        if step is not None:
            step(payload)
            self._roles = self._roles_now()

    def _roles_now(self) -> dict[str, list[str]]:
        return {name: list(user.roles) for name, user in self._store.users.items()}

    def _switched(self, _: bytes) -> None:
        before, self._enabled = self._enabled, self._store.enabled
        if self._enabled and before:
            self._log.info("authentication is already enabled; ignored auth enable request")
        elif self._enabled != before:
            self._log.info(f"{'enabled' if self._enabled else 'disabled'} authentication")

    def _user_added(self, payload: bytes) -> None:
        request = parse(etcdserverpb.AuthUserAddRequest, payload)
        self._log.info("added a user", user_name=request.name)

    def _user_deleted(self, payload: bytes) -> None:
        name = parse(etcdserverpb.AuthUserDeleteRequest, payload).name
        self._log.info("deleted a user", user_name=name, user_roles=self._roles.get(name, []))

    def _password_changed(self, payload: bytes) -> None:
        name = parse(etcdserverpb.AuthUserChangePasswordRequest, payload).name
        self._log.info(
            "changed a password of a user", user_name=name, user_roles=self._roles.get(name, [])
        )

    def _role_granted(self, payload: bytes) -> None:
        request = parse(etcdserverpb.AuthUserGrantRoleRequest, payload)
        before, now = self._roles.get(request.user, []), self._store.roles_of(request.user)
        if request.role in before:
            self._log.warning(
                "ignored grant role request to a user",
                user_name=request.user,
                user_roles=now,
                duplicate_role_name=request.role,
            )
            return
        self._log.info(
            "granted a role to a user",
            user_name=request.user,
            user_roles=now,
            added_role_name=request.role,
        )

    def _role_revoked(self, payload: bytes) -> None:
        request = parse(etcdserverpb.AuthUserRevokeRoleRequest, payload)
        self._log.info(
            "revoked a role from a user",
            user_name=request.name,
            old_user_roles=self._roles.get(request.name, []),
            new_user_roles=self._store.roles_of(request.name),
            revoked_role_name=request.role,
        )

    def _role_added(self, payload: bytes) -> None:
        name = parse(etcdserverpb.AuthRoleAddRequest, payload).name
        self._log.info("created a role", role_name=name)

    def _role_deleted(self, payload: bytes) -> None:
        name = parse(etcdserverpb.AuthRoleDeleteRequest, payload).role
        self._log.info("deleted a role", role_name=name)

    def _permission_granted(self, payload: bytes) -> None:
        request = parse(etcdserverpb.AuthRoleGrantPermissionRequest, payload)
        self._log.info(
            "granted/updated a permission to a user",
            user_name=request.name,
            permission_name=word_of(authpb.Permission.Type.DESCRIPTOR, request.perm.permType),
            **_range(request.perm.key, request.perm.range_end),
        )

    def _permission_revoked(self, payload: bytes) -> None:
        request = parse(etcdserverpb.AuthRoleRevokePermissionRequest, payload)
        self._log.info(
            "revoked a permission on range",
            role_name=request.role,
            **_range(request.key, request.range_end),
        )


def _range(key: bytes, end: bytes) -> dict[str, object]:
    return {"key": key.decode("utf-8", "replace"), "range_end": end.decode("utf-8", "replace")}
