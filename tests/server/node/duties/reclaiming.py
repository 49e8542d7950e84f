"""A simulated cluster that reclaims space automatically, and a workload that fills it."""

import random
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager, closing
from pathlib import Path

import trio

from tests.server.peer.cluster import Cluster, Member
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.node.components import Components

QUOTA = 2 << 20


@asynccontextmanager
async def reclaiming(folder: Path, quota: int = QUOTA) -> AsyncIterator[Cluster]:
    """Three members with LMDB files, in simulated time."""
    more = {"quota_bytes": quota, "auto_reclaim": True, "retention": Retention(max_wals=1)}
    with ExitStack() as files:
        async with trio.open_nursery() as nursery:
            cluster = Cluster(nursery)
            for name in "abc":
                timing = {"heartbeat_interval": 2, "election_timeout": 10, "scrub_interval": 0}
                member = cluster.add(cluster.settings(name, list("abc"), **more, **timing))
                (folder / name).mkdir()
                member.engine = files.enter_context(closing(LMDBEngine(folder / name, fsync=False)))
                member.begin()
            while len(cluster.running) < 3:  # noqa: ASYNC110
                await trio.sleep(1)
            yield cluster
            nursery.cancel_scope.cancel()


def parts_of(member: Member) -> Components:
    assert member.node is not None
    return member.node.parts


def actions(cluster: Cluster, action: str) -> int:
    return sum(one.node.services.reclaimer.actions[action] for one in cluster.running)


async def update(folder: Path, quota: int, quotas: int, seed: int) -> dict[str, int]:
    """Write so many quotas, half of one in five minutes, while the leader changes."""
    rng, size = random.Random(seed), quota // 256
    written: list[tuple[float, int]] = []
    async with reclaiming(folder, quota) as cluster:
        for number in range(256 * quotas):
            if rng.random() < 0.01:
                target = parts_of(rng.choice(cluster.running)).member_id
                await parts_of(await cluster.leader()).raft.transfer_leadership(target)
            member = rng.choice(cluster.running)
            response = await member.caller.put(b"%d" % rng.randrange(20), bytes(size))
            assert not isinstance(response, str), (number, response)
            written.append((trio.current_time(), response.header.revision))
            parts = parts_of(member)
            recent = next(one for at, one in written[-200:] if at > trio.current_time() - 300)
            assert parts.store.compact_revision <= recent
            if parts.store.compact_revision > 0:
                assert parts.rows.engine.size_in_use() > 0.6 * quota, "it has discarded too much"
            await trio.sleep(300 / 128)
        await cluster.settled()
        assert len(await cluster.hashes()) == 1
        changes = max(parts_of(one).raft.status.leader_changes for one in cluster.running)
        counts = {name: actions(cluster, name) for name in ("compaction", "defragmentation")}
    return {**counts, "leader changes": changes}
