"""Flip bits at random places in the databases of three members under load, again and again.

    python scripts/soak/bit_flips.py                       # 50 rounds
    python scripts/soak/bit_flips.py --rounds 10 --seed 7

Each round damages one or two members, stopped or running, and waits until each has scrubbed its
database.  A member that LMDB has crashed is started again, as a service manager would do.  Exits
with 1 if a member then serves a wrong value, lacks an acknowledged write, or has another hash.
"""

import argparse
import itertools
import os
import random
import re
import signal
import sys
import tempfile
from collections import Counter
from contextlib import suppress
from pathlib import Path
from urllib.request import ProxyHandler, build_opener

import trio

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.polling import until
from tests.system.cluster import PATIENCE, Cluster, Member, cluster_of
from trioetcd import open_client
from trioetcd.errors import EtcdError

FLAGS = ["--scrub-interval=200ms", "--snapshot-count=300"]
KEYS = 600
PAGE_BYTES = 4096


def value_of(key: bytes) -> bytes:
    """The same whenever a key is written; some are larger than a page."""
    rng = random.Random(key)
    return rng.randbytes(rng.choice([10] * 10 + [150] * 10 + [6000]))


def flip(member: Member, rng: random.Random) -> None:
    """Flip bits in place; half of them in the first bytes of a page, which say what it holds."""
    with (member.home / "data/member/snap/db.lmdb").open("r+b") as file:
        pages = os.fstat(file.fileno()).st_size // PAGE_BYTES
        for _ in range(rng.choice([1, 3, 10, 40])):
            within = rng.randrange(rng.choice([PAGE_BYTES, 48]))
            at = rng.randrange(pages) * PAGE_BYTES + within
            [byte] = os.pread(file.fileno(), 1, at)
            os.pwrite(file.fileno(), bytes([byte ^ 1 << rng.randrange(8)]), at)


def metric(member: Member, name: str) -> float | None:
    """None while the member does not respond."""
    url = f"http://{member.address}/metrics"
    with suppress(OSError), build_opener(ProxyHandler({})).open(url, timeout=2) as page:
        return float(re.findall(rf"\ntrioetcd_database_{name} (.+)", page.read().decode())[0])
    return None


class Flips:
    def __init__(self, cluster: Cluster, seed: int) -> None:
        self.counts: Counter[str] = Counter()
        self._cluster = cluster
        self._members = list(cluster.members.values())
        self._rng = random.Random(seed)
        self._written: set[bytes] = set()

    def _client(self, *members: Member):
        return open_client(*(f"http://{one.address}" for one in members), timeout=5)

    async def write(self, pause: float, puts: int | None = None) -> None:
        """Put keys again and again, and compact the old revisions."""
        async with self._client(*self._members) as client:
            for number in itertools.islice(itertools.count(), puts):
                key = b"k/%d" % self._rng.randrange(KEYS)
                with suppress(EtcdError):
                    put = await client.put(key, value_of(key))
                    self._written.add(key)
                    if number % 100 == 99:
                        await client.compact(put.revision - 20)
                await trio.sleep(pause)

    async def round(self) -> None:
        victims = self._rng.sample(self._members, self._rng.choice([1, 1, 1, 2]))
        async with trio.open_nursery() as load:
            load.start_soon(self.write, 0.01)
            for member in victims:
                if self._rng.random() < 0.5:
                    self.counts["running"] += 1
                    flip(member, self._rng)
                else:
                    self.counts["stopped"] += 1
                    await member.end(self._rng.choice([signal.SIGTERM, signal.SIGKILL]))
                    flip(member, self._rng)
                    member.start()
            await trio.sleep(1)
            load.cancel_scope.cancel()
        await self._scrubbed()
        await self._cluster.alike()
        for member in self._members:
            async with self._client(member) as client:
                found = {kv.key: kv.value for kv in await client.get_prefix("")}
            assert found.keys() >= self._written, f"{member.name} has lost keys"
            assert all(value == value_of(key) for key, value in found.items()), member.name
            assert "internal error" not in member.log, member.name
        self.counts["repairs"] = sum(m.log.count("repaired the database") for m in self._members)

    async def _scrubbed(self) -> None:
        """Wait until each member has begun and finished a pass that found nothing."""
        first: dict[Member, float] = {}

        async def has_passed(member: Member) -> bool:
            if not member.is_running:
                self.counts[f"exits with {member.process.returncode}"] += 1
                first.pop(member, None)
                member.start()
            passes = await trio.to_thread.run_sync(metric, member, "scrubs_total")
            if passes is None or await member.status() is None:
                return False
            return passes >= first.setdefault(member, passes) + 2

        async def have_passed() -> bool:
            await trio.sleep(0.2)
            return all([await has_passed(member) for member in self._members])

        await until(have_passed, PATIENCE, "all members have scrubbed their databases")


async def run(rounds: int, seed: int, home: Path) -> None:
    async with cluster_of("trioetcd", home, flags=FLAGS) as cluster:
        flips = Flips(cluster, seed)
        await flips.write(0, KEYS)
        for number in range(1, rounds + 1):
            await flips.round()
            print(f"round {number}: {dict(flips.counts)}", flush=True)


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=50)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--keep", type=Path, help="a new directory for data and logs, which stays")
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    with tempfile.TemporaryDirectory() as directory:
        trio.run(run, options.rounds, options.seed, options.keep or Path(directory))
    return 0


if __name__ == "__main__":
    sys.exit(main())
