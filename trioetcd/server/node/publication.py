"""Publishes this member's name and client URLs to its cluster, the last step of joining.

Source: etcd server/etcdserver/server.go (publishV3).
"""

from __future__ import annotations

import trio

from trioetcd.actors.kernel import ActorStopped
from trioetcd.server.node.components import Components
from trioetcd.server.node.legacy_attributes import attributes, may_hold_3_4
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.log import Log

PUBLISH_RETRY = 1.0  # seconds between attempts
LEADERLESS_SECONDS = 10.0  # without a leader at startup; then a warning is logged, repeatedly


async def publish(parts: Components, log: Log) -> None:
    """Propose this member's name and client URLs until they are applied; then it has joined."""
    settings = parts.settings
    shown = f"{{Name:{settings.name} ClientURLs:[{' '.join(settings.client_urls)}]}}"
    while True:
        try:
            if parts.raft.status.leader == 0:
                await _leader_known(parts, log)
            if settings.joins or len(parts.membership.members) > 1:
                await parts.reads.current()  # the cluster's version decides the entry's form
            v2 = may_hold_3_4(parts.membership, parts.links)
            request = attributes(parts.member_id, settings.name, settings.client_urls, v2=v2)
            await parts.proposals.propose(*request)
            break
        except EtcdError as refusal:
            log.warning(
                "failed to publish local member to cluster through raft",
                local_member_attributes=shown,
                publish_timeout=f"{settings.request_timeout:g}s",
                error=str(refusal),
            )
            await trio.sleep(PUBLISH_RETRY)
        except ActorStopped:
            await (
                trio.sleep_forever()
            )  # the member is exiting, and its supervision tree reports why
    log.info(
        "published local member to cluster through raft",
        local_member_attributes=shown,
        cluster_id=f"{parts.cluster_id:x}",
        publish_timeout=f"{settings.request_timeout:g}s",
    )


async def _leader_known(parts: Components, log: Log) -> None:
    """Wait for a leader.  A new member has none until another member calls it."""
    while True:
        with trio.move_on_after(LEADERLESS_SECONDS):
            await parts.raft.wait_leader()
            return
        log.warning(
            "no leader yet: most members must run, and reach this one at its peer URLs",
            advertise_peer_urls=list(parts.settings.peer_urls),
        )
