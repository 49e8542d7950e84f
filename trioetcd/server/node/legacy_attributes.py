"""Log entries for clusters that etcd 3.4 may read.

etcd 3.4 reads members' names and the cluster's version from requests of the v2 API, and panics on
those of the v3 API.  etcd 3.7 does the opposite; 3.5 and 3.6 read both.
"""

from __future__ import annotations

from trioetcd.actors.apply.v2_request import attributes_request, version_request
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import may_include_3_4
from trioetcd.server.peer.links import Links
from trioetcd.wire.pb import membershippb


def may_hold_3_4(membership: Membership, links: Links) -> bool:
    """Whether a member may run etcd 3.4, or join with it later and read the log."""
    return may_include_3_4(membership.version, membership.own_release, links.etcd_members.values())


def attributes(
    member_id: int, name: str, client_urls: tuple[str, ...], *, v2: bool
) -> tuple[str, bytes]:
    """The kind of request, and its bytes."""
    if v2:
        return "v2", attributes_request(member_id, name, client_urls).SerializeToString()
    request = membershippb.ClusterMemberAttrSetRequest(
        member_ID=member_id,
        member_attributes=membershippb.Attributes(name=name, client_urls=client_urls),
    )
    return "cluster_member_attr_set", request.SerializeToString()


def cluster_version(version: str, *, v2: bool) -> tuple[str, bytes]:
    """The kind of request, and its bytes."""
    if v2:
        return "v2", version_request(version).SerializeToString()
    request = membershippb.ClusterVersionSetRequest(ver=version)
    return "cluster_version_set", request.SerializeToString()
