"""A program and the etcd cluster that it uses, simulated together from one seed.

The members are real, from the log's bytes to HTTP/2.  Clock, network, disks and threads are
simulated, and all random numbers come from the seed, so a run can be repeated.
"""

import inspect
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from functools import partial
from typing import Any, Literal

import trio
import trio.testing

from trioetcd.client.client import Client
from trioetcd.client.opening import open_client
from trioetcd.client.seams import ClientSeams
from trioetcd.process.trio_internals import bypass_gevent, repeatable
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.testing.member import Environment, Member, find_leader
from trioetcd.testing.network import Route, SimulatedNetwork
from trioetcd.testing.trace import Trace
from trioetcd.wire.support.tasks import background_tasks, is_in_trio

LEADER_SECONDS = 60.0  # within which a majority that can talk elects a leader
POLL_SECONDS = 0.05  # between two checks for a leader

_NOT_ASYNC = (
    "simulate() needs an `async def` program: code that blocks cannot run on a virtual clock.  "
    "Test it with the fixture `etcd_cluster`, or with `trioetcd.testing.serve(3)`"
)
_ASYNCIO_IN_TRIO = ("no running event loop", "unrecognized yield message")  # parts of the errors

type Hosts = str | Collection[str]


class SimulatedCluster:
    """The cluster of a simulation, with methods that inject faults.

    All times are simulated seconds.  Every member and every client is a host with a name.  The
    members are called `member0`, `member1` and so on, and a client has the name with which it was
    opened.  An argument of type `Hosts` is one name or several names.
    """

    def __init__(self, members: int, rng: random.Random, trace: Trace, nursery: trio.Nursery):
        # The names of the members.
        self.names: list[str] = [f"member{number}" for number in range(members)]
        self.rng: random.Random = rng  # A seeded generator for the program's own random choices.
        self._trace = trace
        self._nursery = nursery
        self._network = SimulatedNetwork(self._new_rng())
        self._clients: dict[str, None] = {}
        self._down = set(self.names)  # members that are to be down
        environment = Environment(nursery, self._network, trace)
        self._members = {
            settings.name: Member(environment, settings, self._new_rng())
            for settings in settings_of(self.names)
        }

    def _new_rng(self) -> random.Random:
        """A generator for one part, which other parts do not disturb."""
        return random.Random(self.rng.getrandbits(64))

    @asynccontextmanager
    async def client(self, name: str = "client") -> AsyncIterator[Client]:
        """Open a client of all members on the host `name`.  Use `async with`."""
        self._clients[name] = None
        urls = [f"http://{member.address}" for member in self._members.values()]
        host = self._network.host(name)
        async with open_client(*urls, _seams=ClientSeams(host, rng=self._new_rng())) as client:
            yield client

    async def wait_leader(self) -> str:
        """Wait until a majority follows one leader, and return the leader's name.

        Raises:
            trio.TooSlowError: there is still no leader after a minute.
        """
        with trio.fail_after(LEADER_SECONDS):
            while True:
                if (leader := find_leader(list(self._members.values()))) is not None:
                    return leader.name
                await trio.sleep(POLL_SECONDS)

    # -- Faults of members

    def kill(self, *names: str) -> None:
        """Kill members as SIGKILL does.  Their connections are closed, and their files survive."""
        for member in self._stopping(names):
            member.kill()

    def lose_power(self, *names: str) -> None:
        """Simulate a power failure.  Connections go silent, and unsynced writes may be lost."""
        for member in self._stopping(names):
            member.lose_power()

    def start(self, *names: str) -> None:
        """Restart members that are down, with their old disks.  Without names, restart all."""
        _check_names(names, self.names)
        for name in names or self.names:
            member = self._members[name]
            if name in self._down:
                self._down.discard(name)
                self._nursery.start_soon(self._boot, member)

    def _stopping(self, names: tuple[str, ...]) -> list[Member]:
        _check_names(names, self.names)
        members = [self._members[name] for name in names if name not in self._down]
        self._down.update(names)
        return [member for member in members if member.is_up]

    async def _boot(self, member: Member) -> None:
        await member.ended()  # it may still be shutting down
        if member.name not in self._down and not member.is_up:
            member.boot()

    # -- Faults of the network

    def cut(self, hosts: Hosts, others: Hosts = (), *, one_way: bool = False) -> None:
        """Block all traffic between `hosts` and `others`, which defaults to all other hosts.

        For example, `cut("member0")` isolates one member, `cut(["member0", "client"])` isolates
        that member together with a client, and `cut("client", "member0")` separates only these two
        hosts.  With `one_way=True`, only the traffic from `hosts` is blocked.

        Connections stay open, and the blocked data arrives after `heal`.  Clients that are opened
        later are not affected.
        """
        here, there = self._sides(hosts, others)
        self._trace.note("network", f"cuts {here} from {there}")
        self._network.cut(here, there, one_way=one_way)

    def slow(
        self,
        hosts: Hosts,
        others: Hosts = (),
        *,
        delay: float = 0.2,
        loss: float = 0.0,
        bytes_per_second: float = float("inf"),
    ) -> None:
        """Slow down the network between `hosts` and `others`, which are selected as in `cut`.

        `delay` is the one-way latency in seconds.  `loss` is the fraction of packets that are lost
        and have to be retransmitted.
        """
        here, there = self._sides(hosts, others)
        self._trace.note("network", f"slows {here} from {there}: {delay} s, {loss} lost")
        route = Route(delay=delay, loss=loss, bytes_per_second=bytes_per_second)
        for one in here:
            for other in there:
                self._network.change(one, other, route)
                self._network.change(other, one, route)

    def heal(self) -> None:
        """Undo all calls of `cut` and `slow`."""
        self._trace.note("network", "heals")
        self._network.calm()

    def _sides(self, hosts: Hosts, others: Hosts) -> tuple[list[str], list[str]]:
        known = [*self.names, *self._clients]
        here, there = ([one] if isinstance(one, str) else list(one) for one in (hosts, others))
        _check_names([*here, *there], known)
        return here, there or [name for name in known if name not in here]

    # -- Random faults

    async def disturb(self, pause: float = 2.0) -> None:
        """Inject random faults of all kinds, one at a time, until the call is cancelled.

        The simulation's seed determines the faults.  On average, each fault lasts `pause` seconds,
        and the next follows after the same time.  When the call is cancelled, it restarts all
        members and heals the network.
        """
        faults = (self.kill, self.lose_power, self.cut, self._cut_from_peers, self.slow)
        try:
            while True:
                await trio.sleep(self.rng.expovariate(1 / pause))
                self.rng.choice(faults)(self.rng.choice(self.names))
                await trio.sleep(self.rng.expovariate(1 / pause))
                self._repair()
        finally:
            self._repair()

    def _cut_from_peers(self, name: str) -> None:
        """Cut a member from the others, and not from clients."""
        self.cut(name, [other for other in self.names if other != name])

    def _repair(self) -> None:
        self.heal()
        self.start()

    def _check(self) -> None:
        """Raise the error of a member that crashed without an injected fault."""
        for member in self._members.values():
            if member.failure is not None:
                raise member.failure


def _check_names(names: Collection[str], known: Collection[str]) -> None:
    """Raises ValueError: a host is not known."""
    for name in names:
        if name not in known:
            raise ValueError(f"there is no host {name!r}; the hosts are {', '.join(known)}")


def settings_of(names: Sequence[str]) -> list[NodeSettings]:
    """Settings of the first members of a cluster, each at the host of its name."""
    cluster: dict[str, tuple[str, ...]] = {name: (f"http://{name}:2380",) for name in names}
    return [
        NodeSettings(
            name=name,
            peer_urls=cluster[name],
            client_urls=(f"http://{name}:2379",),
            initial_cluster=cluster,
            private_peer_network=True,  # it exists only in memory
        )
        for name in names
    ]


def simulate[T](
    async_fn: Callable[..., Awaitable[T]],
    *args: object,
    seed: int,
    members: int = 3,
    backend: Literal["trio", "asyncio"] = "trio",
    trace: Callable[[str], None] | None = None,
) -> T:
    """Run `async_fn(cluster, *args)` with a new simulated cluster, and return its result.

    Call this function instead of `trio.run`.  The clock is virtual, so a minute of waiting takes no
    real time, and the same seed always gives the same run.  The `random` module is seeded, too.
    `trace` is called with one line for each event in the simulation, so `trace=print` shows what
    happens.

    With `backend="asyncio"`, call it instead of `asyncio.run`.  The program then uses asyncio, and
    `cluster.client()` opens a `trioetcd.aio` client.

    The simulation does not control the real time, threads, sockets, `os.urandom`, or the order of
    sets of strings, which depends on `PYTHONHASHSEED`.

    An exception from `async_fn` propagates unchanged, with a note that gives the seed.

    Raises:
        TypeError: `async_fn` is not an async function.
    """
    if is_in_trio():
        raise RuntimeError(
            "simulate() replaces trio.run(): it cannot be called from a running event loop"
        )
    if members < 1:
        raise ValueError(f"a cluster needs at least one member, not {members}")

    program = partial(_call_program, async_fn, args)
    if backend == "asyncio":
        from trioetcd.testing.asyncio_programs import run_in_asyncio

        program = partial(run_in_asyncio, program)
    elif backend != "trio":
        raise ValueError(f'`backend` must be "trio" or "asyncio", not {backend!r}')

    async def main() -> T:
        async with background_tasks() as nursery:
            cluster = SimulatedCluster(members, random.Random(seed), Trace(trace), nursery)
            await nursery.start(cluster._network.run)
            cluster.start()
            await cluster.wait_leader()
            result = await program(cluster)
            cluster._check()
            return result

    bypass_gevent()
    try:
        with _seeded_random(seed), repeatable(seed):
            return trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))
    except Exception as error:
        error.add_note(f"simulated with seed={seed}, members={members}")
        if backend == "trio" and any(text in str(error) for text in _ASYNCIO_IN_TRIO):
            error.add_note('for an asyncio program, pass backend="asyncio"')
        raise


async def _call_program[T](
    async_fn: Callable[..., Awaitable[T]], args: tuple[object, ...], cluster: Any
) -> T:
    """Await the program; a plain function is accepted only if it returns an awaitable."""
    try:
        awaitable = async_fn(cluster, *args)
    except Exception as error:
        if inspect.iscoroutinefunction(async_fn):  # its arguments are wrong
            raise
        raise TypeError(_NOT_ASYNC) from error
    if not inspect.isawaitable(awaitable):
        raise TypeError(_NOT_ASYNC)
    return await awaitable


@contextmanager
def _seeded_random(seed: int) -> Iterator[None]:
    state = random.getstate()
    random.seed(seed)
    try:
        yield
    finally:
        random.setstate(state)
