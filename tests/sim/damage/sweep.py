"""Starts members on damaged disks, and judges the outcome by what clients were told.

The scene: a minority stops, the others acknowledge writes, and all lose power right after the last
one.  Then disks are damaged, and the members start one after the other, with writes in between.

- No read returns without an acknowledged write, and no term has two leaders.
- If the logs of a majority are intact, all members end up serving the same data.
- A startup erases nothing of a log that lies before its damage or behind it.

The exceptions are disks that look exactly as they did at an earlier moment: a stale volume, and a
majority of empty ones.
"""

import random
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, replace
from functools import cache
from itertools import combinations, permutations, product
from pathlib import Path
from typing import NamedTuple
from unittest.mock import patch

import trio

from tests.sim.checks.violations import Violation
from tests.sim.cluster import Cluster, run_cluster, simple_settings
from tests.sim.damage.images import FILES, FOLDERS, KINDS, LOG_FILES, Image, damaged
from tests.sim.member import FaultyMember
from trioetcd.actors.raft.core.raft import Terms
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.testing.trace import Trace
from trioetcd.wire.errors import EtcdError

BETWEEN_STARTS = 4.0  # seconds in which a quorum can elect a leader, and heal a member
PATIENCE = 60.0
VALUE = b"v" * 1000


class Fault(NamedTuple):
    member: int  # 0 led; the last ones were away
    file: str
    kind: str


class Case(NamedTuple):
    faults: tuple[Fault, ...]
    order: tuple[int, ...]  # of starting
    seed: int = 0  # chooses the damaged places, and the schedule


def faults(members: int) -> list[Fault]:
    places = [*product(FILES, KINDS), *product(FOLDERS, ("missing", "stale"))]
    return [Fault(member, *place) for member in range(members) for place in places]


def cases(members: int, count: int) -> list[Case]:
    """All cases with so many faults, each in another file, but without the exceptions."""
    chosen = [
        some
        for some in combinations(faults(members), count)
        if len({fault[:2] for fault in some}) == count and not _is_exception(some, members)
    ]
    every = product(chosen, permutations(range(members)))
    return [Case(some, order, seed) for seed, (some, order) in enumerate(every)]


def sample(members: int, rng: random.Random) -> Case:
    """A case with one or two faults."""
    while True:
        some = tuple(rng.sample(faults(members), rng.choice((1, 2, 2))))
        if not _is_exception(some, members):
            return Case(some, tuple(rng.sample(range(members), members)), rng.getrandbits(30))


def _is_exception(some: tuple[Fault, ...], members: int) -> bool:
    """Whether a disk is just as it was at an earlier moment, or a majority of them are empty."""
    empty = {fault.member for fault in some if fault[1:] == ("volume", "missing")}
    return 2 * len(empty) > members or any(fault[1:] == ("volume", "stale") for fault in some)


def _settings(members: int) -> list[NodeSettings]:
    retention = Retention(snapshot_count=25, catchup_entries=5)
    chosen = {"data_dir": Path("data"), "retention": retention, "scrub_interval": 0}
    return [replace(one, heartbeat_interval=0.2, **chosen) for one in simple_settings(members)]


@dataclass(frozen=True)
class Scene:
    names: list[str]  # by the members' numbers in a `Fault`
    images: list[list[Image]]  # of each member over time
    acknowledged: frozenset[bytes]
    leaders: dict[int, int]  # by term


@cache
def scene(members: int) -> Scene:
    names, images, keys = [], [[] for _ in range(members)], []

    async def play(cluster: Cluster) -> None:
        await cluster.until_serving(PATIENCE)
        leader = await cluster.leader()
        ordered = sorted(cluster.members, key=lambda one: one is not leader)
        names.extend(one.name for one in ordered)
        for number in range(100):
            if number % 10 == 9:
                for history, member in zip(images, ordered, strict=True):
                    history.append(Image.of(member))
            if number == 30:
                for member in ordered[members // 2 + 1 :]:
                    member.stop()
            await trio.sleep(0.3)
            keys.append(b"k/%02d" % number)
            assert await _put(cluster, leader, keys[-1])
        for member in ordered[: members // 2 + 1]:
            member.lose_power()
        for history, member in zip(images, ordered, strict=True):
            await member.ended()
            history.append(Image.of(member))

    with _one_leader_a_term({}) as leaders:
        run_cluster(1, play, lambda rng: _settings(members))
    return Scene(names, images, frozenset(keys), leaders)


@contextmanager
def _one_leader_a_term(leaders: dict[int, int]) -> Iterator[dict[int, int]]:
    become_leader = Terms.become_leader

    def checked(terms: Terms, now: float) -> None:
        raft = terms._raft
        if leaders.setdefault(raft.term, raft.id) != raft.id:
            raise Violation(f"term {raft.term} has two leaders")
        become_leader(terms, now)

    with patch.object(Terms, "become_leader", checked):
        yield leaders


def run(case: Case, trace: Trace | None = None) -> bool:
    """Return whether all members have ended up serving.  Raises Violation, or a member's error."""
    count, rng = len(case.order), random.Random(case.seed)
    before = scene(count)
    disks = [history[-1] for history in before.images]
    for member, file, kind in case.faults:
        disks[member] = damaged(disks[member], file, kind, before.images[member][:-1], rng)
    lost = {one.member for one in case.faults if one.file in (*LOG_FILES, *FOLDERS)}
    acknowledged, outcome = set(before.acknowledged), []

    async def play(cluster: Cluster) -> None:
        by_name = {member.name: member for member in cluster.members}
        for number in case.order:
            member = by_name[before.names[number]]
            disks[number].install(member)
            member.boot()
            await trio.sleep(0.1)
            _require_unerased(member, disks[number])
            if 2 * sum(one.is_up for one in cluster.members) > count:
                await trio.sleep(BETWEEN_STARTS)
                await _try_all(cluster, acknowledged)
        with trio.move_on_after(PATIENCE if 2 * len(lost) < count else BETWEEN_STARTS):
            while len(await _try_all(cluster, acknowledged)) < count:  # noqa: ASYNC110
                await trio.sleep(1)
            outcome.append(await _hashes(cluster))
        cluster.check()

    with _one_leader_a_term(dict(before.leaders)):
        run_cluster(case.seed, play, lambda rng: _settings(count), trace, boot=False)
    if outcome and len(outcome[0]) > 1:
        raise Violation("the members have different data")
    if not outcome and 2 * len(lost) < count:
        raise Violation("the cluster has not healed, though the logs of a majority are intact")
    return bool(outcome)


def _require_unerased(member: FaultyMember, disk: Image) -> None:
    path = disk.path_of("last segment")
    if path not in member.disk._files:
        return
    # A power loss may have torn the last write.
    if member.disk.peek(path).count(VALUE) < disk.files[path].count(VALUE) - 1:
        raise Violation(f"{member.name} has erased intact entries")


async def _put(cluster: Cluster, member: FaultyMember, key: bytes) -> bool:
    async with cluster.connect(member) as connection:
        with suppress(EtcdError), trio.move_on_after(1):
            await connection.call("KV/Put", key=key, value=VALUE)
            return True
    return False


async def _try_all(cluster: Cluster, acknowledged: set[bytes]) -> list[FaultyMember]:
    """Read and write through each member; return those that serve."""
    serving = []
    for member in cluster.serving:
        found = None
        async with cluster.connect(member) as connection:
            with suppress(EtcdError), trio.move_on_after(0.5):
                fields = {"key": b"k/", "range_end": b"k0", "keys_only": True}
                found = {kv.key for kv in (await connection.call("KV/Range", **fields)).kvs}
        if found is not None:
            if missing := acknowledged - found:
                raise Violation(f"{len(missing)} acknowledged writes are lost")
            key = b"k/new/%d" % len(acknowledged)
            if await _put(cluster, member, key):
                acknowledged.add(key)
                serving.append(member)
    return serving


async def _hashes(cluster: Cluster) -> set[int]:
    hashes = set()
    for member in cluster.members:
        async with cluster.connect(member) as connection:
            await connection.call("KV/Range", key=b"k/")
            hashes.add((await connection.call("Maintenance/HashKV")).hash)
    return hashes
