"""The operator of a cluster of processes, to each of which a client writes all the time.

In the end, every member must accept a write and have all acknowledged ones.  A test may lose
writes only where it asks for an earlier state, or quotes the words that announce the loss.
"""

import signal
from collections import Counter
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, redirect_stderr, redirect_stdout, suppress
from io import BytesIO, TextIOWrapper
from itertools import count
from pathlib import Path
from tempfile import mkdtemp

import trio

from tests.cli.ctl.terminal import Terminal, say
from tests.polling import until
from tests.sim.checks.violations import LostWrite
from tests.system.cluster import Cluster, Member, cluster_of
from trioetcd.cli.util import main
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.tasks import background_tasks

ETCD, OURS = "etcd-3.5.1", "trioetcd"
WRITE_SECONDS = 0.1  # between two writes to one member
_FLAGS = ["--heartbeat-interval=50", "--election-timeout=500", "--strict-reconfig-check=false"]


@asynccontextmanager
async def operating(home: Path, size: int, *flags: str) -> AsyncIterator[Operator]:
    """The members are not started yet."""
    async with cluster_of(OURS, home, 0, [*_FLAGS, *flags]) as cluster, background_tasks() as tasks:
        operator = Operator(cluster, tasks)
        for number in range(size):
            await operator.new_machine(f"m{number}")
        yield operator
        await operator.check()


class Operator:
    def __init__(self, cluster: Cluster, nursery: trio.Nursery) -> None:
        self.cluster = cluster
        self.acknowledged: dict[str, int] = {}  # the keys, with their revisions
        self._nursery = nursery
        self._accepted: Counter[Member] = Counter()

    @property
    def members(self) -> list[Member]:
        return [*self.cluster.members.values()]

    # -- Machines

    async def new_machine(self, name: str) -> Member:
        member = await self.cluster.add(name)
        self._nursery.start_soon(self._keep_writing, member)
        return member

    def start(self, *members: Member, kind: str = OURS, joins: bool = False) -> None:
        self.cluster.kind = kind
        for member in members:
            member.start(joins=joins)

    async def serve(self, *members: Member, kind: str = OURS, joins: bool = False) -> None:
        self.start(*members, kind=kind, joins=joins)
        await self.expect_writes(*members)

    async def stop(self, *members: Member) -> None:
        for member in members:
            await member.end(signal.SIGTERM)

    async def refusal_of(self, member: Member) -> str:
        """Start a member that must exit, and return its log."""
        self.start(member)
        assert await member.exited()
        return member.log

    def move_away(self, *paths: Path | str) -> None:
        for path in map(Path, paths):
            path.rename(Path(mkdtemp(dir=self.cluster.home), path.name))

    # -- Writes

    async def _keep_writing(self, member: Member) -> None:
        for number in count():
            await trio.sleep(WRITE_SECONDS)
            key = f"meanwhile/{member.name}/{number}"
            request = etcdserverpb.PutRequest(key=key.encode()).SerializeToString()
            with suppress(EtcdError):
                response = await member.ask("/etcdserverpb.KV/Put", request)
                header = etcdserverpb.PutResponse.FromString(response).header
                self.acknowledged[key] = header.revision
                self._accepted[member] += 1

    async def expect_writes(self, *members: Member) -> None:
        """Wait until each of these members has acknowledged some more writes."""
        before = self._accepted.copy()

        def have_written() -> bool:
            for member in members:
                assert member.is_running, member.log[-2000:]
            return all(self._accepted[one] > before[one] + 2 for one in members)

        await until(have_written, what=lambda: [one.log[-2000:] for one in members])

    def give_up_writes_after(self, revision: int) -> None:
        kept = {key: at for key, at in self.acknowledged.items() if at <= revision}
        assert 0 < len(kept) < len(self.acknowledged)
        self.acknowledged = kept

    async def check(self) -> None:
        await self.expect_writes(*self.members)
        expected = set(self.acknowledged)
        for member in self.members:
            keys = await ctl(member, "get", "", "--prefix", "--keys-only")
            if missing := expected.difference(keys.split()):
                raise LostWrite(f"{member.name} lacks {sorted(missing)}")


def data_of(member: Member) -> Path:
    return member.home / "data"


async def ctl(member: Member, *words: object) -> str:
    flags = f"--endpoints={member.address}", "--command-timeout=30s"
    return await say(Terminal(None), *flags, *map(str, words))


async def util(*words: object, fails: bool = False) -> str:
    """Run `trioetcd util` while the clients continue, and return all that it has printed."""
    printed = TextIOWrapper(BytesIO(), encoding="utf-8", write_through=True)
    with redirect_stdout(printed), redirect_stderr(printed):
        status = await trio.to_thread.run_sync(main.util, [*map(str, words)])
    text = printed.buffer.getvalue().decode()
    assert bool(status) == fails, text
    return text
