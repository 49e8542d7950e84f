"""Members lose their power while clients write, and keep every acknowledged write."""

import itertools
import random
import signal
from contextlib import suppress

import pytest
import trio

from tests.polling import until
from tests.system.cluster import PATIENCE, Cluster, Member, cluster_of
from tests.system.power.drives import MOUNT_OPTIONS, Drive, open_drive
from trioetcd import open_client
from trioetcd.errors import EtcdError

FLAGS = ["--snapshot-count=100"]
# A database that is ahead of its log would reveal the planted bug to the member itself.
NO_COMMITS = ["--backend-batch-interval=1h"]
WRITERS = 4


class Ledger:
    """The acknowledged puts, each with its value and its revision."""

    def __init__(self, rng: random.Random) -> None:
        self.puts: dict[bytes, tuple[bytes, int]] = {}
        self._rng = rng
        self._numbers = itertools.count()

    async def write(self, member: Member) -> None:
        async with open_client(f"http://127.0.0.1:{member.client_port}") as client:
            for number in self._numbers:
                key, value = b"k/%d" % number, self._rng.randbytes(self._rng.choice((8, 700, 9000)))
                with suppress(EtcdError):
                    self.puts[key] = value, (await client.put(key, value)).revision

    async def wait_for_more(self) -> None:
        wanted = len(self.puts) + self._rng.randrange(50, 500)
        await until(lambda: len(self.puts) >= wanted, PATIENCE, "puts succeed")

    async def lost_by(self, member: Member) -> set[bytes]:
        url = f"http://127.0.0.1:{member.client_port}"
        async with open_client(url, timeout=PATIENCE) as client:
            items = await client.get_prefix("k/")
        found = {item.key: (item.value, item.mod_revision) for item in items}
        return {key for key, put in self.puts.items() if found.get(key) != put}


async def start(cluster: Cluster, drive: Drive) -> None:
    for member in cluster.members.values():
        member.flags = [f"--data-dir={drive.path / member.name}"]
        member.start()
    await cluster.leader()


async def lost_in_a_cut(
    cluster: Cluster, drive: Drive, ledger: Ledger, writeback: str
) -> set[bytes]:
    """Cut the power of all members at once, so that none can supply what another has lost."""
    members = cluster.running
    async with trio.open_nursery() as writers:
        for member in itertools.islice(itertools.cycle(members), WRITERS):
            writers.start_soon(ledger.write, member)
        await ledger.wait_for_more()
        for member in members:
            member.send(signal.SIGKILL)
        image = drive.capture(writeback)
        writers.cancel_scope.cancel()
    for member in members:
        await member.exited()
    drive.boot(image)
    await start(cluster, drive)
    return {key for member in members for key in await ledger.lost_by(member)}


@pytest.mark.core("ext4-1")
@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("kind", MOUNT_OPTIONS)
async def test_no_acknowledged_write_is_lost(kind, size, tmp_path, seed_offset):
    ledger = Ledger(rng := random.Random(seed_offset))
    with open_drive(tmp_path, kind, rng) as drive:
        async with cluster_of("trioetcd", tmp_path, 0, FLAGS) as cluster:
            for number in range(size):
                await cluster.add(f"m{number}")
            await start(cluster, drive)
            for writeback in ("nothing", "metadata", "some-pages"):
                assert not await lost_in_a_cut(cluster, drive, ledger, writeback), writeback
                await cluster.alike()
            for member in cluster.running:  # a power cut is no damage
                assert '"plan":"resume"' in member.log
                assert '"plan":"recover"' not in member.log
                assert "later writes may be missing" not in member.log


@pytest.mark.parametrize("kind", MOUNT_OPTIONS)
async def test_a_cut_reveals_an_acknowledgement_before_the_sync(kind, tmp_path, seed_offset):
    ledger = Ledger(rng := random.Random(seed_offset))
    planted = "module:tests.system.power.early_acknowledgement"
    with open_drive(tmp_path, kind, rng) as drive:
        async with cluster_of(planted, tmp_path, 0, NO_COMMITS) as cluster:
            await cluster.add("m0")
            await start(cluster, drive)
            assert not await lost_in_a_cut(cluster, drive, ledger, "everything"), "a kill hides it"
            for _ in range(5):  # the cut may come just after a sync
                if await lost_in_a_cut(cluster, drive, ledger, "nothing"):
                    return
    pytest.fail("no cut has lost a write")
