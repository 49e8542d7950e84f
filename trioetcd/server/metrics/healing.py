"""Metrics about the origin of a member's history, and about healing its log."""

from collections.abc import Iterator
from typing import TYPE_CHECKING

from trioetcd.server.metrics.families import Family, counter, gauge

if TYPE_CHECKING:
    from trioetcd.server.healing.client_refusal import ClientRefusal
    from trioetcd.server.healing.given_up import GivenUpData
    from trioetcd.server.healing.healer import Healer
    from trioetcd.server.healing.origins import Origins
    from trioetcd.server.healing.refused_peers import RefusedPeers


def families(
    healer: Healer,
    given_up: GivenUpData,
    origins: Origins,
    clients: ClientRefusal,
    refused: RefusedPeers,
) -> Iterator[Family]:
    is_abstaining = bool(healer.reason)
    yield gauge("trioetcd_log_incomplete", "Whether the member abstains.", is_abstaining)
    yield counter("trioetcd_log_healings_total", "Incomplete logs replaced.", healer.healings)
    saved = given_up.count()
    yield gauge("trioetcd_given_up_snapshots", "Saved copies of data that were replaced.", saved)
    origin, own = gauge("trioetcd_origin_info", "The ID of the lineage, if known."), origins.own
    if own.is_settled and own.first:
        origin.add(1, origin=str(own))
    yield origin
    foreign = gauge("trioetcd_foreign_member", "Members with another lineage; 1 each.")
    for member, verdict in sorted(clients.rivals.items()):
        if verdict.rule != "outgrown":
            foreign.add(1, id=f"{member:x}")
    yield foreign
    peers = gauge("trioetcd_refused_peer", "Peers that are refused until an operator acts; 1 each.")
    for peer in sorted(refused.current):
        peers.add(1, id=f"{peer.id:x}", rule=peer.rule, urls=",".join(peer.urls), host=peer.host)
    yield peers
