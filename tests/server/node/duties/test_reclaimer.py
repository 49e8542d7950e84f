"""--auto-reclaim keeps old revisions from filling the quota, and discards no more than it must."""

import random

import pytest
import trio

from tests.seams import open_node
from tests.server.node.duties.reclaiming import QUOTA, actions, parts_of, reclaiming, update
from trioetcd.actors.backend.reclaim import DatabaseSize
from trioetcd.actors.mvcc.step_limits import run_to_end
from trioetcd.errors import NoLeader, NoSpace
from trioetcd.server.node.duties.reclaimer import (
    MemberState,
    Reclaimer,
    compaction_target,
    to_defragment,
)
from trioetcd.server.storage.old_revisions import OldRevisions, measure

VALUE = bytes(20_000)


@pytest.mark.slow
async def test_updates_are_never_refused(tmp_path, autojump_clock):
    """`scripts/soak/auto_reclaim.py` runs this with twenty quotas of 64 MiB."""
    counts = await update(tmp_path, 8 << 20, 2, seed=1)
    assert min(counts.values()) > 1


@pytest.mark.slow
async def test_a_burst_raises_the_alarm_which_ends_when_it_is_old(tmp_path, autojump_clock):
    async with reclaiming(tmp_path) as cluster:
        leader = await cluster.leader()
        await trio.sleep(400)
        while await leader.caller.put(b"a", VALUE) != NoSpace.text:  # noqa: ASYNC110
            await trio.sleep(0.2)
        await trio.sleep(250)
        assert parts_of(leader).store.compact_revision < 0
        assert parts_of(leader).alarms.no_space
        await trio.sleep(100)
        assert not isinstance(await leader.caller.put(b"a", VALUE), str)
        assert actions(cluster, "disarm") >= 1
        assert all(one.engine.size() < 0.8 * QUOTA for one in cluster.running)


@pytest.mark.slow
async def test_a_failed_defragmentation_is_soon_repeated_while_writes_are_refused(
    tmp_path, autojump_clock, monkeypatch
):
    defragment, failed = Reclaimer.defragment, trio.Event()

    async def fail_once(reclaimer: Reclaimer, request: bytes) -> bytes:
        if not failed.is_set() and reclaimer._alarms.no_space:
            failed.set()
            raise NoLeader
        return await defragment(reclaimer, request)

    monkeypatch.setattr(Reclaimer, "defragment", fail_once)
    async with reclaiming(tmp_path) as cluster:
        leader = await cluster.leader()
        while await leader.caller.put(b"a", VALUE) != NoSpace.text:  # noqa: ASYNC110
            await trio.sleep(0.2)
        with trio.fail_after(400):
            await failed.wait()
        await trio.sleep(20)
        assert not isinstance(await leader.caller.put(b"a", VALUE), str)


@pytest.mark.slow
@pytest.mark.parametrize("obstacle", ["live keys", "etcd"])
async def test_nothing_is_discarded(obstacle, tmp_path, autojump_clock, monkeypatch):
    async with reclaiming(tmp_path) as cluster:
        leader = await cluster.leader()
        if obstacle == "etcd":
            monkeypatch.setattr(type(parts_of(leader).links), "etcd_members", {7: "3.5.1"})
        number = 0
        await leader.caller.put(b"0", VALUE)
        while leader.engine.size() < 0.85 * QUOTA:
            await leader.caller.put(b"%d" % number, VALUE)
            number += obstacle == "live keys"
            await trio.sleep(0.2)
        await trio.sleep(400)
        assert parts_of(leader).store.compact_revision < 0


@pytest.mark.slow
async def test_the_history_is_what_compactions_remove(autojump_clock):
    rng = random.Random(1)
    async with open_node() as node, node.client() as client:
        store, engine = node.parts.store, node.parts.rows.engine
        for _ in range(3):
            for _ in range(100):
                key = str(rng.randrange(30))
                if rng.random() < 0.8:
                    await client.put(key, bytes(rng.randrange(9000)))
                else:
                    await client.delete(key)
            await node.parts.backend.flush()
            before = engine.size()
            revision, share = run_to_end(measure(store)).oldest(0.4, store.revision)
            await client.compact(revision, physical=True)
            await node.parts.backend.flush()
            assert 1 - engine.size() / before == pytest.approx(share, abs=0.01)
            assert 0.4 <= share < 0.45


@pytest.mark.parametrize(
    ("in_use", "share", "old_revision", "target"),
    [
        (81, 0.5, 100, 28),  # down to 70
        (81, 0.5, 10, 10),  # as far as it is old enough
        (81, 0.5, 1, 0),  # too little is
        (81, 0.02, 100, 0),  # live keys
        (90, 0.08, 100, 0),
        (97, 0.12, 100, 100),  # live keys take 85, but writes would stop for the history
    ],
)
def test_a_compaction_goes_no_further_than_needed(in_use, share, old_revision, target):
    old = OldRevisions([(revision, share * revision / 100) for revision in range(1, 101)])
    assert compaction_target(DatabaseSize(in_use, in_use, 100), old, old_revision) == target


def test_members_are_defragmented_one_at_a_time_the_leader_last_and_only_if_it_helps():
    loose = MemberState(85 << 20, 60 << 20, 100 << 20, 0, 0)
    states = {
        1: loose,
        2: loose._replace(in_use=82 << 20),
        3: loose._replace(has_room_for_copy=False),
        4: loose,
    }
    assert to_defragment(states, leader=1) == [4, 1]
    assert to_defragment({**states, 4: loose._replace(is_defragmenting=True)}, leader=1) == []
