"""The check that `/readyz?peers` adds, which keeps a rolling restart from losing the quorum.

A restarted pod has a new address, and DNS may return its old one for a while.  The pod can still
dial the leader, and so it serves clients.  But two such pods cannot dial each other.  If both
counted as ready, Kubernetes would stop the third pod, and with it the only member that they reach.

So a member passes this check once it is connected to every voter that runs.  It learns which voters
run from the ones that it does reach, and therefore never waits for a voter that is down.  The check
only holds back a new member: after it has passed once, it always passes.
"""

from collections.abc import Mapping, Set

import trio

from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import CONNECTED
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.fan_out import ask_all

PATIENCE_SECONDS = 60.0  # after the startup; twice the time for which CoreDNS caches a name
REPORT_SECONDS = 2.0  # for a voter's response; well within the timeout of a probe


def awaited_voters(
    own: NodeID, voters: Set[NodeID], reports: Mapping[NodeID, Set[NodeID]]
) -> Set[NodeID]:
    """The other voters that may be running, and are not connected to `own` in both directions.

    `reports` has an entry for each voter that `own` reaches, with the members that it reaches.
    """
    running = voters & set(reports).union(*reports.values()) if reports else voters
    return {voter for voter in running if voter != own and own not in reports.get(voter, ())}


class PeerCheck:
    """Checks whether a member has connected to all running voters since its startup."""

    def __init__(self, own: NodeID, membership: Membership, links: Links) -> None:
        self._own = own
        self._membership = membership
        self._links = links
        self._deadline = trio.current_time() + PATIENCE_SECONDS
        self._has_passed = False

    async def failure(self) -> str:
        """Why the check fails, or "" if it passes."""
        voters = {voter.id: voter for voter in self._membership.voters}
        if self._has_passed or self._own not in voters or trio.current_time() >= self._deadline:
            return ""
        reports = await ask_all(voters.keys() - {self._own}, self._report, ignoring=(EtcdError,))
        if awaited := awaited_voters(self._own, voters.keys(), reports):
            names = sorted(voters[voter].name or f"{voter:x}" for voter in awaited)
            return f"not yet connected to {', '.join(names)}"
        self._has_passed = True
        return ""

    async def _report(self, voter: NodeID) -> Set[NodeID]:
        """The members that a voter reaches.  Raises EtcdError unless this member reaches it."""
        if voter in self._links.etcd_members and self._links.active_since(voter) is not None:
            return {self._own}  # etcd does not tell
        response = await self._links.call_connected(voter, CONNECTED, b"", REPORT_SECONDS)
        return {one.ID for one in etcdserverpb.MemberListResponse.FromString(response).members}
