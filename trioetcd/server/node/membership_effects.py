"""Adapts the running member to each change of its cluster's members, version or downgrade.

This happens in the step that applies the change, or that installs a snapshot, and once at startup.
"""

import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import is_below
from trioetcd.actors.snapshot.actor import Snapshotter
from trioetcd.server.healing.own_address import OwnAddress
from trioetcd.server.log_messages import ClusterLog
from trioetcd.server.peer.links import Links
from trioetcd.server.storage.storage import Storage


class MembershipEffects:
    """Keeps the links and the log in line with the membership, and notices a removal."""

    def __init__(
        self,
        storage: Storage,
        membership: Membership,
        links: Links,
        snapshotter: Snapshotter,
        own_address: OwnAddress,
        cluster_log: ClusterLog,
        removed: trio.Event,
    ) -> None:
        """`removed` is set once the membership shows that this member was removed."""
        self._own_id = storage.member_id
        self._rows = storage.backend
        self._alone_until = storage.alone_until
        self._membership = membership
        self._links = links
        self._snapshotter = snapshotter
        self._own_address = own_address
        self._cluster_log = cluster_log
        self._removed = removed
        # At the last change of the membership:
        self._cluster_version = membership.version
        self._downgrade_target = membership.downgrade_target

    def follow(self) -> None:
        self._cluster_log.members_changed()
        self._own_address.note_members()
        self._drop_log_after_downgrade()
        self._links.follow({member.id: member.peer_urls for member in self._linked_members()})
        if self._membership.is_removed(self._own_id):
            self._removed.set()

    def _drop_log_after_downgrade(self) -> None:
        membership = self._membership
        before, self._cluster_version = self._cluster_version, membership.version
        if membership.version and before and is_below(membership.version, before):
            self._snapshotter.drop_log()  # older etcd exits at an entry with a later version
        target, self._downgrade_target = self._downgrade_target, membership.downgrade_target
        if target == membership.version == "3.4.0" and not membership.downgrade_target:
            self._snapshotter.drop_log()  # etcd 3.4 panics on the entry that ends the downgrade

    def _linked_members(self) -> list[Member]:
        membership = self._membership
        is_alone = self._rows.applied_index < self._alone_until
        # A new member replays the lists from before its addition.  If its cluster is a clone, they
        # have the addresses of the original, so it only dials the members that call it meanwhile.
        is_history = not membership.has_heard_of(self._own_id)
        if is_alone or is_history:
            return []
        if membership.is_replica(self._own_id):  # replicas have nothing to tell each other
            return [one for one in membership.all if not one.is_replica or one.id == self._own_id]
        return membership.all
