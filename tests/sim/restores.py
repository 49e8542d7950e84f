"""`snapshot save`, `salvage` and `snapshot restore` for simulated members."""

import shutil
from contextlib import nullcontext
from dataclasses import replace
from functools import partial

import trio

from tests.sim.cluster import Cluster
from tests.sim.member import FaultyMember
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.bolt.snapshot_file import file_pieces
from trioetcd.actors.cluster.initial_cluster import format_initial_cluster
from trioetcd.actors.mvcc.revision_jump import CLOCK_START
from trioetcd.server.offline.restore import RestoreTask, restore
from trioetcd.server.offline.salvage import Salvaged, Salvager
from trioetcd.server.storage.data_directory import Paths
from trioetcd.testing.machine import Mount
from trioetcd.wire.support.log import NullLog

DAY_SECONDS = 86_400


async def snapshot_of(cluster: Cluster, member: FaultyMember | None = None) -> bytes:
    async with (
        cluster.connect(member or cluster.members[0]) as connection,
        connection.stream("Maintenance/Snapshot", {}) as stream,
    ):
        return b"".join(response.blob for response in await stream.rest())


def salvage(member: FaultyMember) -> Salvaged:
    """Salvage the log of a stopped member."""
    settings, paths = member.settings, Paths.of(member.settings)
    return Salvager(member.disk, [], paths.wal, paths.log_end, settings, MemoryEngine).salvage()


async def restore_from_own_log(member: FaultyMember) -> None:
    """Salvage a stopped member, and restore the result as a cluster of its own, with a jump."""
    snapshot = b"".join(file_pieces(salvage(member).engine.snapshot()))
    alone = {member.settings.name: member.settings.peer_urls}
    member.settings = replace(member.settings, initial_cluster=alone, cluster_token="restored")
    await restore_member(member, snapshot, None)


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
