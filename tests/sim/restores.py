"""`snapshot save` and `snapshot restore` for simulated members."""

from __future__ import annotations

import shutil
from contextlib import nullcontext
from functools import partial

from tests.sim.cluster import Cluster
from tests.sim.member import FaultyMember
from trioetcd.actors.cluster.initial_cluster import format_initial_cluster
from trioetcd.server.offline.restore import RestoreTask, restore
from trioetcd.testing.machine import Mount
from trioetcd.wire.support.log import NullLog


async def snapshot_of(cluster: Cluster, member: FaultyMember | None = None) -> bytes:
    async with (
        cluster.connect(member or cluster.members[0]) as connection,
        connection.stream("Maintenance/Snapshot", {}) as stream,
    ):
        return b"".join(response.blob for response in await stream.rest())


async def restore_member(member: FaultyMember, snapshot: bytes, bump_revision: int = 0) -> None:
    """Stop the member, and restore the snapshot onto an empty disk with the member's settings."""
    if member.is_up:
        member.kill()
        await member.ended()
    member.replace_disk(member.settings)
    settings, disk = member.settings, member.disk
    disk.mkdir("/saved")
    disk.poke("/saved/db", snapshot)
    listed = format_initial_cluster(settings.initial_cluster)
    data = str(settings.data_dir)
    task = RestoreTask(
        "/saved/db",
        data,
        f"{data}/member/wal",
        settings.name,
        listed,
        settings.cluster_token,
        settings.peer_urls,
        bump_revision=bump_revision,
    )
    open_engine = partial(member.open_engine, Mount(disk, disk.crash))
    restore(task, disk, open_engine, shutil.rmtree, NullLog(), nullcontext)
