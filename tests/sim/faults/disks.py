"""Disks that are slow, hang, fill up or fail, but keep what was synced."""

import errno
from typing import cast

import trio

from tests.actors.backup.world import UnreliableExecutor
from tests.sim.faults.injector import RENEW_SECONDS, Fault, NoVictim
from tests.sim.member import FaultyMember

SYNC_SECONDS = (0.005, 0.1, 0.3, 0.7, 0.7)  # all below the shortest election timeout
LARGE_DATABASE_BYTES = 100 << 20
LOW_BYTES = (30 << 20, 90 << 20)  # plenty for writes, but too little for a copy of that database
MEASURE_SECONDS = 1.1  # within which a member measures its disk


async def slow_sync(fault: Fault) -> None:
    """Slow down one disk, or all of them, as when they share their storage."""
    members = fault.cluster.members if fault.rng.random() < 0.5 else [fault.choose()]
    seconds, disks = fault.rng.choice(SYNC_SECONDS), [member.disk for member in members]
    fault.measure(lambda: sum(disk.slow_syncs for disk in disks))
    for member in members:
        member.slow_disk(seconds)
    await fault.last(12)
    for member in members:
        member.slow_disk(0.0)


async def hang(fault: Fault) -> None:
    member = fault.disables = fault.choose()
    fault.measure(lambda: member.disk.slow_syncs)
    seconds = fault.rng.choice((0.5, 4.0, 12.0))
    await fault.last(seconds, lambda: member.hang_disk(2 * RENEW_SECONDS))
    await trio.sleep(2 * RENEW_SECONDS)


async def hang_database(fault: Fault) -> None:
    """Hang the disk of a member's database, while the disk of its log works."""
    member = fault.disables = fault.choose()
    fault.measure(lambda: member.database_thread.delayed_jobs)
    await fault.last(12, lambda: member.hang_database(2 * RENEW_SECONDS))
    await trio.sleep(2 * RENEW_SECONDS)


async def run_low(fault: Fault) -> None:
    """Let a disk fill until its database could not be defragmented, although all writes fit."""
    if any(one.disk.ballast_bytes for one in fault.cluster.members):
        raise NoVictim  # a snapshot of one large database would not fit next to the other
    member = _with_unlimited_disk(fault)
    disk = member.disk
    disk.ballast_bytes = 0 if member.settings.quota_bytes else LARGE_DATABASE_BYTES
    disk.room_bytes = 4 * LARGE_DATABASE_BYTES
    await trio.sleep(MEASURE_SECONDS)
    disk.room_bytes = fault.rng.choice(LOW_BYTES)
    fault.measure(lambda: disk.measurements)
    await fault.last(12)
    disk.ballast_bytes, disk.room_bytes = 0, None


async def fill(fault: Fault) -> None:
    """Let another program take all the space of a disk, at once or step by step."""
    member = fault.disables = _with_unlimited_disk(fault)
    disk, refusals = member.disk, []
    disk.room_bytes = fault.rng.choice((0, 1 << 20, 1 << 32))
    fault.measure(lambda: disk.errors + sum(refusals))

    def take_space() -> None:
        disk.room_bytes //= 100
        refusals.append(member.node is not None and member.node.parts.gate.is_aside)

    await fault.last(8, take_space)
    disk.room_bytes = None


def _with_unlimited_disk(fault: Fault) -> FaultyMember:
    return fault.choose(one for one in fault.cluster.members if one.disk.room_bytes is None)


async def fail_sync(fault: Fault) -> None:
    member = fault.disables = fault.choose()
    disk = member.disk
    disk.fail_next_sync = True
    await fault.last(3)
    has_failed, disk.fail_next_sync = not disk.fail_next_sync, False
    fault.took_effect = lambda: has_failed


async def fail_writes(pattern: str, fault: Fault) -> None:
    """Fail one member's writes to the files whose paths match a pattern."""
    await _fail_writes(fault, fault.choose(), pattern)


async def fail_writes_to_any_file(fault: Fault) -> None:
    """Fail the writes to all files, or to one that the member has written before."""
    member = fault.choose()
    await _fail_writes(fault, member, fault.rng.choice(["*", *member.disk.written_paths]))


async def _fail_writes(fault: Fault, member: FaultyMember, pattern: str) -> None:
    fault.disables, disk = member, member.disk
    disk.failing_writes[pattern] = number = fault.rng.choice((errno.EIO, errno.ENOSPC))
    fault.note(f"{errno.errorcode[number]} for {pattern}")
    fault.measure(lambda: disk.failed_writes[pattern])
    await fault.last(12)
    disk.failing_writes.pop(pattern, None)


async def lose_backup_destination(fault: Fault) -> None:
    executor = cast(UnreliableExecutor, FaultyMember.backup[1])
    statuses = [one.node.parts.backup.status for one in fault.cluster.voters if one.node]
    fault.measure(lambda: sum(status.failures for status in statuses))
    executor.state = "down"
    await fault.last(8)
    executor.state = "up"
