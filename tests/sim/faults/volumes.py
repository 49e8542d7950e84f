"""Faults that cost a member its data.  Each lasts until the member has recovered."""

import math
import struct
from collections.abc import AsyncIterator, Callable, Iterable
from contextlib import asynccontextmanager, suppress

import trio

from tests.sim.cluster import until
from tests.sim.damage.images import Image
from tests.sim.faults.injector import STEP_SECONDS, Fault, NoVictim
from tests.sim.member import FaultyMember
from tests.sim.workloads.member_replacement import MemberReplacer
from tests.sim.workloads.probes import write_through
from tests.sim.workloads.rpc import ROOT
from trioetcd.actors.backend.buckets import KEY, MEMBERS
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.wal.log_end import LogEnd

NOTICE_SECONDS = 20.0  # in which a recovery from damage has shown, if there was one


@asynccontextmanager
async def losing_data(fault: Fault, among: Iterable[FaultyMember]) -> AsyncIterator[FaultyMember]:
    """Choose the one member that may be without its data, and wait for its recovery afterwards."""
    if fault.injector.without_data is not None:
        raise NoVictim
    member = fault.injector.without_data = fault.choose(one for one in among if one.is_intact)
    yield member
    fault.in_place.set()
    await until(lambda: member.is_intact, math.inf)
    fault.injector.without_data = None


async def flip_bit(fault: Fault) -> None:
    """Flip bits in the database of a stopped or a running member.

    A running member gets so many that its clients are likely to ask for a damaged row.  If they
    do not, the member is made to check its database.
    """
    async with losing_data(fault, fault.cluster.members) as member:
        await flip_bits_of(fault, member)


async def flip_bits_of(fault: Fault, member: FaultyMember) -> None:
    fault.measure(lambda: member.recoveries)
    node = member.node
    if fault.rng.random() < 0.3:
        async with fault.downtime(member, member.kill):
            member.flip_bit(KEY)
        return
    with trio.move_on_after(STEP_SECONDS), suppress(ActorStopped):
        await node.parts.backend.flush()  # clients mostly read the newest rows
    fault.cluster.observer.look()  # or it would be the one to find the damage
    if member.node is node and member.flip_bit(MEMBERS):
        member.alter_rows()
        index, noticed_by = node.parts.state.store.index, trio.current_time() + NOTICE_SECONDS

        def is_gone() -> bool:
            """A leader's snapshot may replace the database before anything has read the damage."""
            return trio.current_time() > noticed_by and node.parts.state.store.index is not index

        fault.in_place.set()
        await until(lambda: member.node is not node or not member.is_intact, 1.0)
        if member.node is node and not fault.took_effect():
            node.parts.backend.suspect()
        await until(lambda: fault.took_effect() or member.node is not node or is_gone(), math.inf)


async def truncate_log(fault: Fault) -> None:
    """Cut a segment of a member's log short.

    The cut is before the recorded end, because a member cannot notice a shorter loss.
    """
    await until(lambda: all(any(recorded_log_end(one)) for one in fault.cluster.members), 1.0)
    async with (
        losing_data(fault, fault.cluster.members) as member,
        fault.downtime(member, member.kill),
    ):
        fault.measure(lambda: member.recoveries)
        path = fault.rng.choice(sorted(one for one in member.disk._files if one.endswith(".wal")))
        written, end = member.disk.peek(path).rstrip(b"\0"), recorded_log_end(member)
        sequence = int(path.rpartition("/")[2].partition("-")[0], 16)
        if (sequence, 0) < end:
            size = int(
                fault.rng.random() * (len(written) if sequence < end.sequence else end.offset)
            )
            fault.note(f"cuts {path} from {len(written)} to {size} bytes")
            member.disk.poke(path, written[:size])
            member.logs_lost += 1


def recorded_log_end(member: FaultyMember) -> LogEnd:
    """How far the member's file `log-end` says that its log has come."""
    for path in member.disk._files:
        if path.endswith("/log-end"):
            return LogEnd(*struct.unpack_from("<QQ", member.disk.peek_synced(path)))
    return LogEnd()


async def wipe(fault: Fault) -> None:
    async with (
        losing_data(fault, fault.cluster.voters) as member,
        fault.downtime(member, member.lose_power),
    ):
        fault.measure(lambda: member.recoveries)
        member.replace_disk(member.settings)


async def wipe_untimely(fault: Fault) -> None:
    async with losing_data(fault, fault.cluster.voters) as member:
        await _swap_volume(fault, member, lambda: Image({}, None))


async def roll_back(fault: Fault) -> None:
    """Put back an earlier copy of a member's log and database, once the member can notice that."""
    async with losing_data(fault, fault.cluster.voters) as member:
        copy, end = Image.of(member), member.node.parts.storage.log_writer.end
        await write_through(fault.cluster, [member], 2, STEP_SECONDS)
        await until(lambda: recorded_log_end(member) > end, STEP_SECONDS)
        if recorded_log_end(member) > end:
            await _swap_volume(fault, member, lambda: rolled_back(member, copy))


def rolled_back(member: FaultyMember, copy: Image) -> Image:
    """The member's disk with the folders `wal` and `snap` of a copy."""

    def is_copied(path: str) -> bool:
        return "/wal/" in path or "/snap/" in path

    kept = {path: data for path, data in Image.of(member).files.items() if not is_copied(path)}
    copied = {path: data for path, data in copy.files.items() if is_copied(path)}
    return Image(kept | copied, copy.database)


async def bring_back_old_volume(fault: Fault) -> None:
    """Let a member recover on an empty volume, and then give it the old volume again."""
    async with losing_data(fault, fault.cluster.voters) as member:
        async with fault.downtime(member, member.kill):
            old = Image.of(member)
            member.replace_disk(member.settings)
        await until(lambda: member.is_intact, STEP_SECONDS)
        if member.is_intact:
            await _swap_volume(fault, member, lambda: old)


async def _swap_volume(fault: Fault, member: FaultyMember, volume: Callable[[], Image]) -> None:
    """Swap at the worst moment: the member restarts with only those that have missed a write."""
    cluster = fault.cluster
    others = [one for one in cluster.voters if one is not member]
    fault.rng.shuffle(others)
    behind, current = others[::2], others[1::2]

    started_first = await fault.take_down(behind, FaultyMember.kill)
    await write_through(cluster, [member], 1, STEP_SECONDS)
    started_last = await fault.take_down(current, FaultyMember.kill)
    started_first += await fault.take_down([member], FaultyMember.kill)
    if member in started_first:
        fault.note(f"swaps the volume of {member.name}")
        volume().install(member)
        fault.took_effect = lambda: True
    fault.start(started_first)
    await write_through(cluster, [member, *behind], 1, 1.5 * STEP_SECONDS)
    fault.start(started_last)


async def replace_member(fault: Fault) -> None:
    cluster, held = fault.cluster, fault.injector.held
    operator = MemberReplacer(
        cluster.members, cluster.network, fault.rng, cluster.trace, cluster.user and ROOT
    )
    async with losing_data(fault, cluster.members) as member:
        fault.measure(lambda: member.boots)
        fault.in_place.set()
        held.append(member)
        await operator.replace(member, lambda: held.remove(member))
        # A voter that has not stored the change does not count on the new member.
        index = max(one.node.parts.rows.applied_index for one in cluster.serving)
        await until(lambda: all(one.has_stored(index) for one in cluster.voters), math.inf)
