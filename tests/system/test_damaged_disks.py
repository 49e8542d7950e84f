"""Damage to the files of a real member, which is then needed for a quorum."""

import random
import shutil
import signal
from pathlib import Path

import pytest
import trio

from tests.polling import until
from tests.system.cluster import PATIENCE, Member, cluster_of
from trioetcd import open_client
from trioetcd.errors import EtcdError
from trioetcd.wire.errors import OtherHistory

KEYS = 300
BLOCK = 4096
FLAGS = ["--election-timeout=500", "--heartbeat-interval=50"]


def damage(member: Path, earlier: Path, file: str, kind: str) -> None:
    """Damage a file of the folder `member` at the hundredth key; `earlier` is an old copy."""
    [path] = member.glob({"log": "wal/*.wal", "database": "snap/db.lmdb"}[file])
    with path.open("r+b") as opened:
        at = opened.read(4 << 20).index(b"k/0100")
        if kind == "flipped":
            opened.seek(at)
            opened.write(b"j")
        elif kind == "cut":
            opened.truncate(at)
        elif kind in ("zeroed", "junk"):
            opened.seek(at // BLOCK * BLOCK)
            opened.write(bytes(BLOCK) if kind == "zeroed" else random.Random(1).randbytes(BLOCK))
    if kind == "missing":
        path.unlink()
    elif kind == "stale":
        shutil.copy(earlier / path.relative_to(member), path)


async def count(member: Member) -> int | None:
    """None if the member does not serve."""
    async with open_client(f"http://127.0.0.1:{member.client_port}", timeout=1) as client:
        try:
            return await client.count_prefix("k/")
        except EtcdError:
            return None


@pytest.fixture(scope="module")
def stopped_members(tmp_path_factory: pytest.TempPathFactory) -> tuple[Member, Member, Member]:
    """The leader and a follower that were killed with all keys, and a member that has none.

    The follower's folder `earlier` is a copy of its files from before the first put.
    """

    async def prepare() -> tuple[Member, Member, Member]:
        async with cluster_of("trioetcd", tmp_path_factory.mktemp("stopped"), 3, FLAGS) as cluster:
            leader = await cluster.leader()
            follower, away = (one for one in cluster.running if one is not leader)
            await away.end(signal.SIGTERM)
            vanishing = shutil.ignore_patterns("*.tmp")  # the follower is running
            shutil.copytree(
                follower.home / "data/member", follower.home / "earlier", ignore=vanishing
            )
            async with open_client(f"http://127.0.0.1:{leader.client_port}") as client:
                for number in range(KEYS):
                    await client.put(f"k/{number:04}", "v" * 200)
            await trio.sleep(1.5)  # until the database has them
            await follower.end()
            await leader.end()
        return leader, follower, away

    return trio.run(prepare)


@pytest.mark.core(2)
@pytest.mark.parametrize(
    "faults",
    [
        *({"log": kind} for kind in ("zeroed", "junk", "flipped", "cut", "missing", "stale")),
        *({"database": kind} for kind in ("zeroed", "missing")),
        *({"log": kind, "database": "zeroed"} for kind in ("zeroed", "cut", "stale")),
        {"log": "missing", "database": "missing"},
    ],
    ids=str,
)
async def test_no_write_is_lost_and_the_member_heals(faults, stopped_members, tmp_path: Path):
    async with cluster_of("trioetcd", tmp_path, 0, FLAGS) as cluster:
        for original in stopped_members:
            member = await cluster.add(original.name, original.proxy_port)
            await trio.run_process(["cp", "-a", "--sparse=always", original.home, member.home])
        intact, damaged, away = cluster.members.values()
        for file, kind in faults.items():
            damage(damaged.home / "data/member", damaged.home / "earlier", file, kind)
        earlier = len(away.log)
        away.start()  # first, because a member without data waits for its peers only for a moment
        await until(lambda: "serving peer traffic" in away.log[earlier:], PATIENCE, "it listens")
        damaged.start()

        async def has_decided() -> bool:
            return await count(away) is not None or "may need" in damaged.log

        await until(has_decided, PATIENCE, "the two members serve, or say for which they wait")
        assert await count(away) in (KEYS, None)
        intact.start()

        async def all_serve() -> bool:
            counts = {await count(one) for one in (intact, damaged, away)}
            assert counts <= {KEYS, None}, "a member serves without all keys"
            return counts == {KEYS}

        await until(all_serve, PATIENCE, "all members serve all keys")
        await cluster.alike()


async def test_the_only_member_of_the_older_history_keeps_running_and_says_why(tmp_path: Path):
    async with cluster_of("trioetcd", tmp_path, flags=FLAGS) as cluster:
        await cluster.leader()
        survivor, *wiped = cluster.running
        for member in (survivor, *wiped):
            await member.end()
        for member in wiped:
            member.wipe()
            member.start()
        await cluster.leader(wiped)
        earlier = len(survivor.log)
        survivor.start()

        async def says_why() -> bool:
            try:
                await survivor.ask("/etcdserverpb.Maintenance/Status", b"")
            except EtcdError as error:
                return isinstance(error, OtherHistory)
            return False

        await until(says_why, PATIENCE, "it refuses calls because of its history")
        await trio.sleep(1)
        assert survivor.is_running
        assert "ready to serve" not in survivor.log[earlier:]
