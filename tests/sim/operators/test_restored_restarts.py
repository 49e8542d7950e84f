"""A restored member may restart at any time before its cluster has elected a leader."""

import pytest
import trio

from tests.sim.operators.stories import run_story
from tests.sim.restores import restore_member, snapshot_of


@pytest.mark.slow
@pytest.mark.parametrize("gracefully", [False, True])
@pytest.mark.parametrize("compaction", ["of the restore", "unfinished in the snapshot"])
def test_a_pending_compaction_does_not_change_the_history(compaction: str, gracefully: bool):
    async def play(operator, site):
        first, *others = site.machines
        site.attempted.add(b"overwritten")
        for _ in range(3):
            revision = (await site.call(first, "KV/Put", key=b"overwritten")).header.revision
        bump = 1000 if compaction == "of the restore" else 0
        if not bump:
            first.member.node.parts.mvcc.compaction_pause = 3600
            first.member.node.parts.mvcc.compacted_keys = 1
            await site.call(first, "KV/Compact", revision=revision)
        snapshot = await snapshot_of(site.cluster)
        for machine in site.machines:
            await restore_member(machine.member, snapshot, bump)
        for _ in range(2):
            first.start()
            await trio.sleep(10)
            await first.stop(gracefully=gracefully)
        for machine in (first, *others):
            machine.start()
        await site.check()
        await trio.sleep(1)
        for machine in site.machines:
            assert machine.member.node.parts.store.finished_compaction == revision + bump

    run_story(play, 3)
