"""A healing counts only on members that have recorded it durably."""

import errno
import random

import pytest
import trio

from tests.sim.cluster import Cluster
from tests.sim.damage.healing import damage, healings
from tests.sim.damage.repairs import followers, scenario, until
from trioetcd.actors.wal.disk import DiskFull
from trioetcd.server.healing import identity
from trioetcd.server.healing.evidence import DroppedLog, Evidence, PeersWithData, RealCluster
from trioetcd.server.healing.identity import Identity, read_identity, store_identity
from trioetcd.testing.disk import SimulatedDisk

PATH = "member/identity"


def full_disk(stored: Identity, seed: int = 0) -> SimulatedDisk:
    disk = SimulatedDisk(random.Random(seed))
    disk.mkdir("member")
    store_identity(disk, PATH, stored.encode())
    disk.room_bytes = 0
    return disk


@pytest.mark.parametrize("seed", range(5))
def test_a_healing_is_recorded_durably_on_a_full_disk(seed):
    disk, healed = full_disk(Identity(1, 2), seed), Identity(1, 2, healed_at={3: 40})
    store_identity(disk, PATH, healed.encode())
    disk.crash()
    assert read_identity(disk, PATH) == healed


def test_all_kinds_of_evidence_are_read_back():
    urls = ("http://a:2380", "http://b:2380")
    real, peers = RealCluster("outgrown", 2, urls, {1: urls, 2: ()}), PeersWithData(9, urls)
    evidence = Evidence(
        True, (7,), (6,), {2: frozenset({1})}, real, peers, True, DroppedLog(3, 4, 2, 9)
    )
    stored = Identity(1, 2, evidence=evidence)
    assert stored.evidence.to_json().keys() == vars(Evidence()).keys()
    assert read_identity(full_disk(stored), PATH) == stored


def test_more_than_one_sector_is_never_overwritten_in_place():
    before, after = (Identity(1, 2, healed_at=dict.fromkeys(range(99), at)) for at in (4, 5))
    disk = full_disk(before)
    with pytest.raises(DiskFull):
        store_identity(disk, PATH, after.encode())
    assert read_identity(disk, PATH) == before


@pytest.mark.slow
@pytest.mark.parametrize("role", ["leader", "follower"])
def test_a_healing_waits_until_a_quorum_has_recorded_it(role, monkeypatch):
    async def play(cluster: Cluster) -> None:
        leader, (wiped, follower) = await cluster.leader(), await followers(cluster)
        broken = [(leader if role == "leader" else follower).node.parts.seams.disk]

        def store(disk, path, encoded):
            if disk in broken:
                raise OSError(errno.EIO, "input/output error")
            store_identity(disk, path, encoded)

        monkeypatch.setattr(identity, "store_identity", store)
        await damage(wiped, "volume")
        wiped.boot()
        await trio.sleep(10)
        assert not healings(wiped)
        broken.clear()
        await until(lambda: healings(wiped))

    scenario(play)
