"""The format versions of the voters, including those that are down.

A member may have missed that a voter was moved back to etcd before it went down, so it asks the
others what they recall.
"""

import struct
from functools import partial

from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import Formats
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import VOTER_FORMATS
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.fan_out import ask_all

_ROW = struct.Struct(">QI")  # member id, format version


async def report_formats(membership: Membership, formats: Formats, request: bytes) -> bytes:
    """The RPC `VOTER_FORMATS`."""
    known = formats.last_known(voter.id for voter in membership.voters)
    return b"".join(_ROW.pack(*row) for row in known.items())


async def voter_formats(links: Links, formats: Formats, voters: list[NodeID]) -> dict[NodeID, int]:
    """The version of each of these other voters; if it is down, the earliest that any recalls."""
    known = formats.last_known(voters)
    down = {voter for voter in voters if links.active_since(voter) is None}
    running = [voter for voter in voters if voter not in down] if down else []
    recalled = await ask_all(running, partial(_recalled, links), ignoring=(EtcdError, struct.error))
    for versions in recalled.values():
        for voter in down & versions.keys():
            known[voter] = min(versions[voter], known.get(voter, versions[voter]))
    return known


async def _recalled(links: Links, peer: NodeID) -> dict[NodeID, int]:
    """Raises EtcdError or struct.error if the member is down, or runs etcd."""
    response = await links.call(peer, VOTER_FORMATS, b"", links.timeouts.connect)
    return dict(_ROW.iter_unpack(response))
