"""Logs changes of members, leader, version and alarms, on every member, with etcd's messages.

Source: etcd server/etcdserver/api/membership/cluster.go, api/capability.go, raft.go
(processMessages), apply.go (Alarm); raft/node.go (run), raft/raft.go.
"""

from __future__ import annotations

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import Role
from trioetcd.wire.go import show_duration
from trioetcd.wire.support.log import Log

_STANDING = (Role.PRE_CANDIDATE, Role.CANDIDATE)
_NAMES = {
    Role.FOLLOWER: "follower",
    Role.PRE_CANDIDATE: "pre-candidate",
    Role.CANDIDATE: "candidate",
    Role.LEADER: "leader",
}


class ClusterLog:
    """Called after each change; finds out what is new by comparing with the state before."""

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
            self._say_capabilities()

    def _fields(self, who: str, member: Member) -> dict[str, object]:
        return member_fields(who, member, self._membership.cluster_id)

    def members_changed(self) -> None:
        """The members or the cluster's version have changed."""
        before, now = self._members, self._membership.members
        for gone in sorted(before.keys() - now.keys()):
            self._log.info("removed member", **self._fields("removed-remote", before[gone]))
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
            words = {"from": before, "to": self._version}
            self._log.info("updated cluster version", cluster_id=cluster, **words)
        else:
            self._log.info(
                "set initial cluster version", cluster_id=cluster, cluster_version=self._version
            )
        self._say_capabilities()

    def _say_capabilities(self) -> None:
        self._log.info("enabled capabilities for version", cluster_version=self._version)

    def leader_changed(self) -> None:
        """The leader, the term or this member's role may have changed."""
        self._say_role()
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

    def _say_role(self) -> None:
        role, term = self._status.role, self._status.term
        if (role, term) == (self._role, self._term):
            return
        own = f"{self._status.node_id:x}"
        if role in _STANDING and self._role not in _STANDING:
            before = term - (role is Role.CANDIDATE)  # a pre-candidate has not started its term
            self._log.info(f"{own} is starting a new election at term {before}")
        self._role, self._term = role, term
        self._log.info(f"{own} became {_NAMES[role]} at term {term}")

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


def member_fields(who: str, member: Member, cluster: int) -> dict[str, object]:
    """A member as fields of a log line; `who` is their prefix, such as `added`."""
    return {
        "cluster-id": f"{cluster:x}",
        f"{who}-peer-id": f"{member.id:x}",
        f"{who}-{'peer-peer' if who == 'added' else 'peer'}-urls": member.peer_urls,
        f"{who}-peer-is-learner": member.is_learner,
    }
