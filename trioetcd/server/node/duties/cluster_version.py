"""A leader's duty: sets the cluster's version to that of its oldest member.

The version also decides the form of some entries.  etcd 3.4 reads members' attributes and the
cluster's version from requests of the v2 API, and panics on those of the v3 API.  etcd 3.7 does the
opposite; 3.5 and 3.6 read both.
Source: etcd server/etcdserver/server.go (monitorClusterVersions), version/monitor.go.
"""

from collections.abc import Iterable

import trio

from trioetcd.actors.apply.v2_request import attributes_request, version_request
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import (
    decide_cluster_version,
    is_below,
    may_include_3_4,
    versions_match_target,
)
from trioetcd.actors.kernel import ActorStopped
from trioetcd.server.api.pipeline.proposals import Proposals
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import VERSION
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import membershippb
from trioetcd.wire.support.fan_out import ask_all
from trioetcd.wire.support.log import Log

CHECK_SECONDS = 5.0  # between checks of the members' versions; etcd's value
QUICK_CHECKS = 10  # quick checks before the first decision, to give all members time to connect
QUICK_SECONDS = 0.1


class VersionDuty:
    """Negotiates the cluster version; `run` is a task for as long as this member leads."""

    def __init__(
        self, own: int, membership: Membership, links: Links, proposals: Proposals, log: Log
    ) -> None:
        self._own = own
        self._membership = membership
        self._links = links
        self._proposals = proposals
        self._log = log

    async def run(self, term: int) -> None:
        checks = 0
        while True:
            checks += 1
            members = self._membership.without_replicas
            versions = list((await ask_all(members, self._version_of)).values())
            undecided = not self._membership.version
            if undecided and None in versions and checks < QUICK_CHECKS:
                await trio.sleep(QUICK_SECONDS)
                continue
            if self._membership.downgrade_target:
                await self._advance_downgrade(versions)
            elif decided := decide_cluster_version(self._membership.version, versions):
                await self._propose(decided)
            await trio.sleep(CHECK_SECONDS)

    async def _version_of(self, member: int) -> str | None:
        """A member's version; None if it does not respond."""
        if member == self._own:
            return self._membership.own_release
        links = self._links
        try:
            response = await links.call_connected(member, VERSION, b"", links.timeouts.request)
        except EtcdError:
            return None
        return response.decode("ascii", "replace")

    async def _advance_downgrade(self, versions: Iterable[str | None]) -> None:
        """Lower the cluster's version, and end the downgrade once all members run its release.

        etcd members of 3.6 and later need the lower version first: it makes them convert their
        databases for the older release.
        """
        target = self._membership.downgrade_target
        is_complete = versions_match_target(target, versions)
        is_awaited = bool(self._links.etcd_members) and not is_below(target, "3.5.0")
        if (is_complete or is_awaited) and self._membership.version != target:
            await self._propose(target)
        if not is_complete or self._membership.version != target:
            return
        self._log.info("the cluster has been downgraded", cluster_version=target)
        request = membershippb.DowngradeInfoSetRequest(enabled=False)
        try:
            await self._proposals.propose("downgrade_info_set", request.SerializeToString())
        except (EtcdError, ActorStopped) as error:
            self._log.warning("failed to cancel downgrade", error=str(error))

    async def _propose(self, version: str) -> None:
        before = self._membership.version
        if before:
            fields = {"from": before, "to": version}
            self._log.info("updating cluster version using v3 API", **fields)
        else:
            self._log.info(
                "setting up initial cluster version using v3 API", cluster_version=version
            )
        request = cluster_version(version, v2=may_hold_3_4(self._membership, self._links))
        try:
            await self._proposals.propose(*request)
        except (EtcdError, ActorStopped) as error:
            self._log.warning("failed to update cluster version", error=str(error))
        else:
            self._log.info("cluster version is updated", cluster_version=version)


def may_hold_3_4(membership: Membership, links: Links) -> bool:
    """Whether a member may run etcd 3.4, or join with it later and read the log."""
    return may_include_3_4(membership.version, membership.own_release, links.etcd_members.values())


def attributes(
    member_id: int, name: str, client_urls: tuple[str, ...], *, v2: bool
) -> tuple[str, bytes]:
    """Return the kind and the bytes of a request that publishes a member's attributes."""
    if v2:
        return "v2", attributes_request(member_id, name, client_urls).SerializeToString()
    request = membershippb.ClusterMemberAttrSetRequest(
        member_ID=member_id,
        member_attributes=membershippb.Attributes(name=name, client_urls=client_urls),
    )
    return "cluster_member_attr_set", request.SerializeToString()


def cluster_version(version: str, *, v2: bool) -> tuple[str, bytes]:
    """Return the kind and the bytes of a request that sets the cluster's version."""
    if v2:
        return "v2", version_request(version).SerializeToString()
    request = membershippb.ClusterVersionSetRequest(ver=version)
    return "cluster_version_set", request.SerializeToString()
