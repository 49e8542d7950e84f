"""Continuous backup under load, with leader changes, kills, and a destination that disappears.

    python scripts/soak/backup.py                  # to a directory, which is renamed at times
    python scripts/soak/backup.py --s3 --encrypt   # to the tests' S3 server, which hangs at times

At the end all members are killed at once.  Exits with 1 unless the archive has no gap, passes
`backup verify`, lacks only writes of the last 2 s, and gives members that are restored to 20 random
revisions the HashKV, leases and users that the cluster had there.
"""

import argparse
import json
import random
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path
from typing import NamedTuple

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

import trio

from tests.actors.backup.s3_server import s3_server
from tests.interop.processes import clean_environment
from tests.seams import open_node
from tests.system.cluster import Cluster, cluster_of
from trioetcd import NodeSettings
from trioetcd.client import Client, open_client, put
from trioetcd.errors import EtcdError

WRITERS, KEYS, RESTORES = 16, 2000, 20
MAX_LOSS = 2.0  # seconds
CALM_SECONDS = 10.0  # between the last fault and the loss of all members


class State(NamedTuple):
    hash: int
    leases: list[int]
    users: list[str]


async def state_of(client: Client, revision: int) -> State:
    leases, users = sorted(await client.leases()), await client.auth.users()
    return State((await client.maintenance.hash_keys(revision)).hash, leases, users)


class Soak:
    def __init__(self, options: argparse.Namespace, home: Path, stack: ExitStack) -> None:
        self.options, self.home = options, home
        self.rng = random.Random(options.seed)
        self.server = stack.enter_context(s3_server()) if options.s3 else None
        self.url = f"{self.server.url}/soak" if self.server else str(home / "archive")
        self.key: list[str] = []
        if options.encrypt:
            (home / "key").write_text(self.rng.randbytes(32).hex())
            self.key = [f"--backup-key-file={home / 'key'}"]
        self.states: dict[int, State] = {}  # by revision
        self.acknowledged: dict[int, float] = {}  # Trio's time, by revision

    async def run(self) -> None:
        flags = [f"--backup-to={self.url}", *self.key]
        async with cluster_of("trioetcd", self.home, flags=flags) as cluster:
            urls = [f"http://{member.address}" for member in cluster.members.values()]
            async with open_client(*urls) as client, trio.open_nursery() as nursery:
                await trio.sleep(2)  # for the first snapshot
                for _ in range(WRITERS):
                    nursery.start_soon(self.write, client)
                nursery.start_soon(self.administer, client)
                await self.cause_faults(cluster)
                await trio.sleep(CALM_SECONDS)
                for member in cluster.running:
                    member.send(signal.SIGKILL)
                lost_at = trio.current_time()
                nursery.cancel_scope.cancel()
        await self.check(lost_at)

    async def write(self, client: Client) -> None:
        while True:
            keys = self.rng.sample(range(KEYS), self.rng.choice((1, 1, 5)))
            puts = [put(f"key/{key}", self.rng.randbytes(100)) for key in keys]
            try:
                self.acknowledged[(await client.txn(then=puts)).revision] = trio.current_time()
            except EtcdError:
                await trio.sleep(0.1)

    async def administer(self, client: Client) -> None:
        """Change leases, users and the history, as the only client, and note the states."""
        while True:
            try:
                await self.change(client)
                revision = (await client.put("mark", "")).revision
                self.states[revision] = await state_of(client, revision)
            except EtcdError:
                await trio.sleep(2)  # so that a change that has failed is not applied after a mark
            await trio.sleep(0.2)

    async def change(self, client: Client) -> None:
        rng, name = self.rng, f"user{self.rng.randrange(8)}"
        choice, leases = rng.random(), await client.leases()
        if choice < 0.3:
            lease, _ = await client.grant_lease(3600)
            await client.put(f"leased/{lease}", "", lease_id=lease)
        elif choice < 0.5 and leases:
            await client.revoke_lease(rng.choice(leases))
        elif choice < 0.6:
            await client.compact((await client.delete_prefix(f"key/{rng.randrange(99)}")).revision)
        elif name in await client.auth.users():
            await client.auth.delete_user(name)
        else:
            await client.auth.add_user(name)

    async def cause_faults(self, cluster: Cluster) -> None:
        end, kinds = trio.current_time() + self.options.seconds, []
        while trio.current_time() < end:
            await trio.sleep(self.rng.uniform(1, 3))
            if not kinds:
                faults = ("move the leader", "kill the leader", "kill all")
                kinds = [(fault, is_away) for fault in faults for is_away in (False, True)]
                self.rng.shuffle(kinds)
            fault, is_away = kinds.pop()
            print(f"{fault}{', while the destination is away' * is_away}", flush=True)
            with self.destination_away() if is_away else nullcontext():
                await trio.sleep(2 * is_away)
                await self.cause(fault, cluster)
                await trio.sleep(2 * is_away)

    async def cause(self, fault: str, cluster: Cluster) -> None:
        if fault == "move the leader":
            await cluster.move_leader(await cluster.follower())
            return
        victims = cluster.running if fault == "kill all" else [await cluster.leader()]
        for member in victims:
            await member.end()
        await trio.sleep(self.rng.uniform(0, 3))
        for member in victims:
            member.start()
        await cluster.leader()

    @contextmanager
    def destination_away(self) -> Iterator[None]:
        if self.server is not None:
            with self.server.serving:
                yield
            return
        archive, away = Path(self.url), self.home / "away"
        archive.rename(away)
        archive.touch()  # as with a broken mount, the path exists and cannot be used
        yield
        archive.unlink()
        away.rename(archive)

    # -- After the loss of all members

    def util(self, *words: str) -> str:
        command = [sys.executable, "-m", "trioetcd", "util", "backup", *words, self.url, *self.key]
        done = subprocess.run(command, capture_output=True, text=True, env=clean_environment())
        if done.returncode:
            raise SystemExit(f"backup {' '.join(words)}: {done.stderr}")
        return done.stdout

    async def check(self, lost_at: float) -> None:
        print(self.util("list") + self.util("verify"), end="", flush=True)
        histories = json.loads(self.util("list", "-w=json"))["histories"]
        spans = [span for history in histories for span in history["spans"]]
        if [span["state"] for span in spans] != ["restorable"]:
            raise SystemExit("the archive has a gap")
        last = spans[0]["to"]["revision"]
        missing = (at for revision, at in self.acknowledged.items() if revision > last)
        loss = lost_at - min(missing, default=lost_at)
        print(f"of {len(self.acknowledged)} writes, those of the last {loss:.2f} s are lost")
        if loss > MAX_LOSS:
            raise SystemExit(f"more than {MAX_LOSS} s are lost")
        archived = [revision for revision in self.states if revision <= last]
        for revision in sorted(self.rng.sample(archived, RESTORES)):
            await self.check_restore(revision)
        print(f"{RESTORES} restored members have the hash, leases and users of their revisions")

    async def check_restore(self, revision: int) -> None:
        data = self.home / "restored"
        self.util("restore", f"--revision={revision}", f"--data-dir={data}", "--bump-revision=0")
        async with open_node(NodeSettings(data_dir=data)) as node, node.client() as client:
            found = node.parts.store.revision, await state_of(client, 0)
        if found != (revision, self.states[revision]):
            raise SystemExit(f"revision {revision}: {found} should be {self.states[revision]}")
        shutil.rmtree(data)


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--seconds", type=float, default=60, help="of faults")
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--s3", action="store_true")
    parser.add_argument("--encrypt", action="store_true")
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    with tempfile.TemporaryDirectory() as directory, ExitStack() as stack:
        trio.run(Soak(options, Path(directory), stack).run)


if __name__ == "__main__":
    main()
