"""`snapshot save` and `snapshot restore` for simulated members."""

import shutil
from contextlib import nullcontext
from functools import partial

import trio

from tests.sim.cluster import Cluster
from tests.sim.member import FaultyMember
from trioetcd.actors.cluster.initial_cluster import format_initial_cluster
from trioetcd.server.offline.restore import RestoreTask, restore
from trioetcd.server.offline.revision_jump import CLOCK_START
from trioetcd.testing.machine import Mount
from trioetcd.wire.support.log import NullLog

DAY_SECONDS = 86_400


async def snapshot_of(cluster: Cluster, member: FaultyMember | None = None) -> bytes:
    async with (
        cluster.connect(member or cluster.members[0]) as connection,
        connection.stream("Maintenance/Snapshot", {}) as stream,
    ):
        return b"".join(response.blob for response in await stream.rest())


async def restore_member(
    member: FaultyMember, snapshot: bytes, bump_revision: int | None = 0
) -> None:
    """Stop the member, and restore the snapshot onto an empty disk with the member's settings.

    With `bump_revision=None`, the revision jumps as it does by default.
    """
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
        unix_seconds=CLOCK_START + DAY_SECONDS + trio.current_time(),
    )
    open_engine = partial(member.open_engine, Mount(disk, disk.crash))
    restore(task, disk, open_engine, shutil.rmtree, NullLog(), nullcontext)
