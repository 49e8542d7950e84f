"""Checks that a member without data has not been part of its cluster before.

A member that voted and acknowledged entries, and then lost its disk, must not start again under its
old id: it could vote twice in one term, and a majority could lose acknowledged entries.  Only the
other members can know, so they are asked.  At a cluster's first startup none of them responds, or
none has this member's client URLs.
Source: etcd server/etcdserver/bootstrap.go (bootstrapNewClusterNoWAL), cluster_util.go
(isMemberBootstrapped).
"""

from __future__ import annotations

import random

import trio

from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.recovery import StartError, first_members
from trioetcd.server.peer.join import ask_members
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.wire.net.network import Network
from trioetcd.wire.tls.factory import ClientTLS


async def refuse_second_bootstrap(
    settings: NodeSettings, network: Network, tls: ClientTLS | None, rng: random.Random
) -> None:
    """Raises StartError if another member says that this one has served before."""
    members = first_members(settings)
    own = members.pop(settings.name, None)
    if own is None:
        return  # `check_bootstrap` refuses this
    timeout = PeerTimeouts(settings.election_timeout).bootstrap  # for all members together
    served = False

    async def ask(url: str) -> None:
        nonlocal served
        response = await ask_members(network, tls, rng, url, timeout)
        for member in response.members if response is not None else ():
            if own.id == member.ID and member.clientURLs:
                served = True
                asking.cancel_scope.cancel()

    with trio.move_on_after(timeout):
        async with trio.open_nursery() as asking:
            for member in members.values():
                for url in member.peer_urls:
                    asking.start_soon(ask, url)
    if served:
        raise StartError(f"member {own.id:x} has already been bootstrapped")
