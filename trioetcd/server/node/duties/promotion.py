"""A leader's duty: promotes learners that were added with `--auto-promote`, once they caught up.

A trioetcd learner promotes itself (`startup/entering.py`), because its leader may run etcd.  This
duty is only for learners that run etcd.
"""

from collections.abc import Callable
from contextlib import suppress

import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import ETCD_FORMAT, Formats
from trioetcd.actors.raft.core.ready import Status
from trioetcd.server.api.services.cluster.promotion import Promotions
from trioetcd.server.peer.links import Links
from trioetcd.server.peer.protocol import VERSION
from trioetcd.wire.errors import EtcdError

CHECK_SECONDS = 1.0  # between checks; a learner that lags by less has caught up
IDLE_SECONDS = 10.0  # between looks at the members while there is no such learner


async def promote_learners(
    membership: Membership,
    raft_status: Callable[[], Status],
    links: Links,
    formats: Formats,
    promotions: Promotions,
    term: int,
) -> None:
    def learners() -> list[Member]:
        marked = [one for one in membership.all if one.is_learner and one.is_auto_promoted]
        return [one for one in marked if formats.of(one.id) <= ETCD_FORMAT]

    while True:
        commit = raft_status().commit
        await trio.sleep(CHECK_SECONDS if learners() else IDLE_SECONDS)
        for member in learners():
            progress = raft_status().peers.get(member.id)
            if not (member.is_started and progress and progress.match >= commit):
                continue
            with suppress(EtcdError):  # `promote` counts and logs refusals
                # A connection outlasts its machine by seconds; a dead voter may cost the quorum.
                await links.call_connected(member.id, VERSION, b"", links.timeouts.ping)
                await promotions.promote(member.id)
