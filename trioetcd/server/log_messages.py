"""Logs changes of members, leader, version, users and roles, with etcd's messages.

Source: etcd server/etcdserver/api/membership/cluster.go, api/capability.go, raft.go
(processMessages); server/auth/store.go; raft/node.go (run), raft/raft.go.
"""

from collections.abc import Callable

from trioetcd.actors.apply.operation import FIELDS
from trioetcd.actors.auth.store import AuthStore
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import Role
from trioetcd.wire.go import show_duration
from trioetcd.wire.pb import authpb, etcdserverpb
from trioetcd.wire.pb.lenient_parser import parse
from trioetcd.wire.pb.pool import word_of
from trioetcd.wire.support.log import Log

_CANDIDATE_ROLES = (Role.PRE_CANDIDATE, Role.CANDIDATE)
_ROLE_NAMES = {
    Role.FOLLOWER: "follower",
    Role.PRE_CANDIDATE: "pre-candidate",
    Role.CANDIDATE: "candidate",
    Role.LEADER: "leader",
    Role.ABSTAINER: "abstainer",
}


class ClusterLog:
    """Logs changes of the membership and of raft's status, by comparing with the last state."""

    def __init__(
        self, membership: Membership, status: RaftStatus, log: Log, heartbeat: float = 0.1
    ) -> None:
        """`heartbeat` is the interval, in seconds."""
        self._heartbeat = heartbeat
        self._role, self._term = status.role, status.term
        self._membership = membership
        self._status = status
        self._log = log
        self._members = dict(membership.members)
        self._version = membership.version
        self._leader = 0
        for member in membership.all:
            log.info(
                "recovered/added member from store", **self._fields("recovered-remote", member)
            )
        if self._version:
            log.info("set cluster version from store", cluster_version=self._version)
            self._log_capabilities()

    def _fields(self, prefix: str, member: Member) -> dict[str, object]:
        return member_fields(prefix, member, self._membership.cluster_id)

    def members_changed(self) -> None:
        """The members or the cluster's version have changed."""
        before, now = self._members, self._membership.members
        for removed in sorted(before.keys() - now.keys()):
            self._log.info("removed member", **self._fields("removed-remote", before[removed]))
        for member in self._membership.all:
            known = before.get(member.id)
            if known is None:
                self._log.info("added member", **self._fields("added", member))
            elif known.is_learner and not member.is_learner:
                self._log.info(
                    "promote member",
                    cluster_id=f"{self._membership.cluster_id:x}",
                    promoted_member_id=f"{member.id:x}",
                )
            elif known.peer_urls != member.peer_urls:
                self._log.info("updated member", **self._fields("updated-remote", member))
        self._members = dict(now)
        if self._membership.version != self._version:
            self._version_changed()

    def _version_changed(self) -> None:
        before, self._version = self._version, self._membership.version
        cluster = f"{self._membership.cluster_id:x}"
        if before:
            fields = {"from": before, "to": self._version}
            self._log.info("updated cluster version", cluster_id=cluster, **fields)
        else:
            self._log.info(
                "set initial cluster version", cluster_id=cluster, cluster_version=self._version
            )
        self._log_capabilities()

    def _log_capabilities(self) -> None:
        self._log.info("enabled capabilities for version", cluster_version=self._version)

    def leader_changed(self) -> None:
        """The leader, the term or this member's role may have changed."""
        self._log_role()
        before, now, term = self._leader, self._status.leader, self._status.term
        if now == before:
            return
        self._leader = now
        own = f"raft.node: {self._status.node_id:x}"
        if not now:
            self._log.info(f"{own} lost leader {before:x} at term {term}")
        elif not before:
            self._log.info(f"{own} elected leader {now:x} at term {term}")
        else:
            self._log.info(f"{own} changed leader from {before:x} to {now:x} at term {term}")

    def _log_role(self) -> None:
        role, term = self._status.role, self._status.term
        if (role, term) == (self._role, self._term):
            return
        own = f"{self._status.node_id:x}"
        if role in _CANDIDATE_ROLES and self._role not in _CANDIDATE_ROLES:
            before = term - (role is Role.CANDIDATE)  # a pre-candidate has not started its term
            self._log.info(f"{own} is starting a new election at term {before}")
        self._role, self._term = role, term
        self._log.info(f"{own} became {_ROLE_NAMES[role]} at term {term}")

    def heartbeats_late(self, seconds: float) -> None:
        """This leader has sent heartbeats later than one interval after they were due."""
        for member in self._membership.members:
            if member != self._status.node_id:
                self._log.warning(
                    "leader failed to send out heartbeat on time; took too long, "
                    "leader is overloaded likely from slow disk",
                    to=f"{member:x}",
                    heartbeat_interval=show_duration(self._heartbeat),
                    expected_duration=show_duration(2 * self._heartbeat),
                    exceeded_duration=show_duration(round(seconds, 6)),
                )


def member_fields(prefix: str, member: Member, cluster: int) -> dict[str, object]:
    """A member as fields of a log line; `prefix` begins their names, such as `added`."""
    return {
        "cluster-id": f"{cluster:x}",
        f"{prefix}-peer-id": f"{member.id:x}",
        f"{prefix}-{'peer-peer' if prefix == 'added' else 'peer'}-urls": member.peer_urls,
        f"{prefix}-peer-is-learner": member.is_learner,
    }


class AuthLog:
    """Writes a line for each applied request about users and roles."""

    def __init__(self, store: AuthStore, log: Log) -> None:
        self._store = store
        self._log = log
        self._enabled = store.enabled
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
        """Log a request that was applied; `number` is its field in InternalRaftRequest."""
        step = self._steps.get(number)
        if step is not None:
            step(payload)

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
        self._log.info("deleted a user", user_name=name, user_roles=self._store.former_roles)

    def _password_changed(self, payload: bytes) -> None:
        name = parse(etcdserverpb.AuthUserChangePasswordRequest, payload).name
        self._log.info(
            "changed a password of a user", user_name=name, user_roles=self._store.roles_of(name)
        )

    def _role_granted(self, payload: bytes) -> None:
        request = parse(etcdserverpb.AuthUserGrantRoleRequest, payload)
        before, now = self._store.former_roles, self._store.roles_of(request.user)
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
            old_user_roles=self._store.former_roles,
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
