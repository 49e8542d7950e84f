"""Members on 64-bit ARM, under QEMU. Only the sweep runs this file, after scripts/arm.sh."""

import signal
from random import Random

import lmdb
import pytest

from tests.interop.processes import running
from tests.system.cluster import cluster_of
from trioetcd import blocking, open_client

pytestmark = [
    pytest.mark.realtime,
    pytest.mark.parametrize("page_bytes", [4 << 10, 16 << 10, 64 << 10]),
]
NATIVE = "trioetcd"
LARGEST_LMDB_PAGE = 32 << 10
# On both sides of each size from which LMDB gives a value pages of its own.
SIZES = [size for power in range(10, 18) for size in ((1 << power) - 100, (1 << power) + 1)]


def values(prefix):
    return {f"{prefix}/{size}".encode(): Random(size).randbytes(size) for size in SIZES}


def page_bytes_of(data_dir):
    path = data_dir / "member/snap/db.lmdb"
    with lmdb.open(str(path), subdir=False, readonly=True, lock=False, lib_version=0) as database:
        return database.stat()["psize"]


@pytest.mark.parametrize("origin", ["native", "arm"])
def test_a_data_directory_moves_to_the_other_system_and_back(tmp_path, page_bytes, origin):
    """The database keeps the page size of the system that has created it."""
    arm, written = f"arm:{page_bytes}", {}
    for turn, kind in enumerate([arm, NATIVE, arm] if origin == "arm" else [NATIVE, arm, NATIVE]):
        with (
            running(kind, tmp_path, peer_url="http://127.0.0.1:2380") as server,
            blocking.open_client(server.client_url) as client,
        ):
            assert {key: client.get(key).value for key in written} == written
            assert client.count_prefix("keys/") == len(written)
            assert not list(server.data_dir.rglob("*.damaged"))
            for key, value in values(f"keys/{turn}").items():
                if len(value) == SIZES[-2]:  # the last writes are recovered from the log
                    client.maintenance.defragment()
                client.put(key, value)
                written[key] = value
        if origin == "arm":
            assert page_bytes_of(server.data_dir) == min(page_bytes, LARGEST_LMDB_PAGE)


async def test_a_mixed_cluster_sends_entries_and_snapshots_both_ways(tmp_path, page_bytes):
    flags = ["--snapshot-count=5", "--snapshot-catchup-entries=1", "--election-timeout=3000"]
    kinds = {"arm": f"arm:{page_bytes}", "native": NATIVE, "third": NATIVE}

    def start(member):
        cluster.kind = kinds[member.name]
        member.start()

    async with cluster_of(NATIVE, tmp_path, 0, flags) as cluster:
        arm, native, _ = members = [await cluster.add(name) for name in kinds]
        for member in members:
            start(member)
        for sender, receiver in (arm, native), (native, arm):
            await cluster.move_leader(sender)
            await receiver.end(signal.SIGTERM)
            logged = len(receiver.log)
            async with open_client(f"http://{sender.address}") as client:
                for key, value in values(sender.name).items():
                    await client.put(key, value)
                await client.maintenance.defragment()
            start(receiver)
            await cluster.alike()
            assert "applied snapshot" in receiver.log[logged:]
        revision, _ = await cluster.alike()
        assert revision == 1 + 2 * len(SIZES)
