"""Coverage files, which promise that the archive has everything that was committed by some time."""

from pathlib import Path

import pytest
import trio

from tests.actors.backup.world import World, true_time


@pytest.mark.slow
def test_a_partitioned_leader_records_no_coverage_past_the_partition(tmp_path: Path):
    """Without a read index it cannot know whether another leader has committed entries."""

    async def play(world: World) -> None:
        leader = await world.cluster.leader()
        await world.write(1)
        await trio.sleep(1)
        assert world.chain.coverage
        term, partitioned_at = leader.node.parts.raft.status.term, true_time()
        others = [member.name for member in world.cluster.members if member is not leader]
        world.cluster.network.cut([leader.name], others)
        await trio.sleep(4)
        assert not leader.node.parts.raft.status.is_leader
        covered = [file.time for file in world.chain.all_coverage if file.end.term == term]
        assert max(covered) <= partitioned_at

    World(tmp_path / "archive").run(1, play, members=2)
