"""Crashes and damage in the middle of a compaction, when a part of its removals is committed."""

from contextlib import suppress

import trio

from tests.sim.cluster import at_once
from tests.sim.faults.injector import STEP_SECONDS, Fault
from tests.sim.faults.moments import CRASHES
from tests.sim.faults.volumes import flip_bits_of, losing_data
from tests.sim.member import FaultyMember
from tests.sim.workloads.client import UNRECORDED
from tests.sim.workloads.rpc import ROOT
from trioetcd.actors.kernel import ActorStopped
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb as pb

PREFIX = UNRECORDED + b"compacted/"  # no client writes these keys, which would hide a wrong one
KEY_COUNT = 4
PAUSE_SECONDS = 0.02  # after each row, so that a commit fits in


async def crash_during_compaction(fault: Fault) -> None:
    member = fault.choose(fault.cluster.serving)
    is_halfway = await _compact_halfway(fault, member)
    fault.took_effect = lambda: is_halfway
    fault.start(await fault.take_down([member] if member.is_up else [], fault.rng.choice(CRASHES)))


async def damage_during_compaction(fault: Fault) -> None:
    """The rest of the compaction may remove the damaged rows, which must not hide the damage."""
    async with losing_data(fault, fault.cluster.serving) as member:
        await _compact_halfway(fault, member)
        if member.node is not None and member not in fault.injector.held:
            await flip_bits_of(fault, member)


async def _compact_halfway(fault: Fault, member: FaultyMember) -> bool:
    """Return whether the member has committed some removals of a compaction, but not all."""
    parts = member.node.parts
    parts.mvcc.compacted_keys, parts.mvcc.compaction_pause = 1, PAUSE_SECONDS
    with trio.move_on_after(STEP_SECONDS), suppress(EtcdError, ActorStopped):
        revision = await _write_and_compact(fault)
        await at_once(lambda: parts.store.begun_compaction >= revision)
        rows = parts.mvcc.compactions.removed + fault.rng.randint(1, 2 * KEY_COUNT)
        await at_once(lambda: parts.mvcc.compactions.removed >= rows)
        await parts.backend.flush()
        return parts.store.finished_compaction < revision
    return False


async def _write_and_compact(fault: Fault) -> int:
    """Leave old versions and deleted keys, and compact them.  Returns the compact revision."""
    keys = [b"%b%d" % (PREFIX, number) for number in range(KEY_COUNT)]
    puts = [pb.RequestOp(request_put=pb.PutRequest(key=key)) for key in keys]
    async with fault.cluster.new_client(patient=True) as client:
        client.user = client.user and ROOT
        for _ in range(2):
            await client.rpc("KV/Txn", success=fault.rng.sample(puts, len(puts)))
        await client.rpc("KV/DeleteRange", key=keys[0], range_end=keys[-1])
        revision: int = (await client.rpc("KV/Put", key=keys[-1])).header.revision
        await client.rpc("KV/Compact", revision=revision)
    return revision
