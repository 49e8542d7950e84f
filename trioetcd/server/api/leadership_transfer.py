"""Transfers the leadership to another member, and logs it.

Source: etcd server/etcdserver/server.go (moveLeader).
"""

from __future__ import annotations

import trio

from trioetcd.actors.raft.actor import RaftActor
from trioetcd.actors.raft.types import NodeID
from trioetcd.wire.go import show_duration
from trioetcd.wire.support.log import Log


async def transfer_leadership(raft: RaftActor, to: NodeID, log: Log) -> None:
    """Wait until the other member leads.  Raises EtcdError, ActorStopped."""
    began, before = trio.current_time(), f"{raft.status.leader:x}"
    log.info(
        "leadership transfer starting",
        current_leader_member_id=before,
        transferee_member_id=f"{to:x}",
    )
    await raft.transfer_leadership(to)
    log.info(
        "leadership transfer finished",
        old_leader_member_id=before,
        new_leader_member_id=f"{to:x}",
        took=show_duration(round(trio.current_time() - began, 6)),
    )
