"""The format versions of the voters, including those that are down.

A member may have missed that a voter went back to an earlier release before it went down, so it
asks the others what they recall.
"""

from __future__ import annotations

import struct
from contextlib import suppress

import trio

from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import Formats
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import VOTER_FORMATS
from trioetcd.wire.errors import EtcdError

_ROW = struct.Struct(">QI")  # member id, format version


async def report_formats(membership: Membership, formats: Formats, request: bytes) -> bytes:
    """The RPC `VOTER_FORMATS`."""
    known = formats.last_known(voter.id for voter in membership.voters)
    return b"".join(_ROW.pack(*row) for row in known.items())


async def voter_formats(links: Links, formats: Formats, voters: list[NodeID]) -> dict[NodeID, int]:
    """The version of each of these other voters; if it is down, the earliest that any recalls."""
    known = formats.last_known(voters)
    down = {voter for voter in voters if links.active_since(voter) is None}

    async def ask(peer: NodeID) -> None:
        with suppress(EtcdError, struct.error):  # it is down, too, or of an earlier release
            response = await links.call(peer, VOTER_FORMATS, b"", links.timeouts.connect)
            for voter, version in _ROW.iter_unpack(response):
                if voter in down:
                    known[voter] = min(version, known.get(voter, version))

    async with trio.open_nursery() as nursery:
        for voter in voters:
            if down and voter not in down:
                nursery.start_soon(ask, voter)
    return known
