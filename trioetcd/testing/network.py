"""Simulated network of several hosts, with delay, loss, partitions and hosts that vanish.

It carries TCP segments as an application notices them: within a connection nothing is lost or
reordered, but data may come late, in other pieces, or never.  A cut route keeps what is sent over
it until it is healed, as retransmissions do.  A one-way cut also keeps the acknowledgements of the
other direction, whose sender then fills its window.  All times are on Trio's clock and all random
numbers from one generator, so a run under a seeded scheduler is repeatable.

A connection is two *pipes*, one for each direction, and each pipe queues its segments in order.
Sending a segment schedules an *arrival*, which delivers the oldest segment of that pipe.  An
arrival that meets a cut is only counted in `Pipe.held`, and is scheduled again after the healing.
Source: RFC 9293 §3.8 (retransmission), §3.5.2 (reset generation); Linux tcp_syn_retries.
"""

import errno
import heapq
import random
from collections import Counter, deque
from collections.abc import Iterable
from dataclasses import dataclass, replace
from functools import partial
from itertools import count

import trio

from trioetcd.testing.dns import SimulatedDNS
from trioetcd.testing.stream import Pipe, Segment, SimulatedStream
from trioetcd.wire.net.lookups import SharedLookups
from trioetcd.wire.net.network import Address, NetworkError

ACCEPT_QUEUE_LENGTH = 128  # connections that wait to be accepted; more are refused
CONNECT_SECONDS = 127.0  # until connecting gives up: Linux's six repetitions of a SYN
RETRY_SECONDS = 0.2  # the first pause before what was lost is sent again; doubles each time
MAX_RETRIES = 8  # losses in a row after which a connection is reset
FIRST_FREE_PORT, FREE_PORTS = 49152, 16384
OWN_NAMES = frozenset({"localhost", "127.0.0.1", "::1"})


@dataclass
class Route:
    """The conditions on the route from one host to another.  Times in seconds."""

    delay: float = 0.0005
    jitter: float = 0.0005  # random addition to `delay`, at most
    loss: float = 0.0  # probability that a segment must be sent again
    bytes_per_second: float = float("inf")
    is_cut: bool = False


@dataclass
class Counters:
    connections: int = 0
    refused: int = 0
    resets: int = 0
    segments: int = 0
    bytes: int = 0
    lost: int = 0
    held: int = 0  # segments that met a cut
    blocked_dials: int = 0


class SimulatedNetwork:
    """`run` must be running.  Hosts come into being when they are named."""

    def __init__(self, rng: random.Random, *, split: float = 0.05) -> None:
        """`split` is the chance that what is sent at once arrives in two pieces."""
        self.rng = rng
        self.counters = Counters()
        self.packets: Counter[tuple[str, str]] = Counter()  # sent, by source and target
        self.dns = SimulatedDNS()
        self.usual = Route()  # the conditions of a route that was never changed
        self._split = split
        self._routes: dict[tuple[str, str], Route] = {}
        self._undialable: set[tuple[str, str]] = set()  # sources and targets
        self._down: set[str] = set()
        self._listeners: dict[tuple[str, int], SimulatedListener] = {}
        self._pipes: dict[Pipe, None] = {}  # of living connections, oldest first
        # A heap of the time, a number that breaks ties, and the pipe.
        self._arrivals: list[tuple[float, int, Pipe]] = []
        self._numbers = count()
        self._departed = trio.Event()  # wakes `run` when an arrival is scheduled
        self._opened = trio.Event()  # a route was healed, or a host came back

    def host(self, name: str) -> Host:
        """The network as one host sees it."""
        return Host(self, name)

    # -- Faults

    def route(self, source: str, target: str) -> Route:
        key = source, target
        if key not in self._routes:
            self._routes[key] = replace(self.usual)
        return self._routes[key]

    def change(self, source: str, target: str, like: Route) -> None:
        """Set delay, loss and bandwidth of a route; it stays cut if it is."""
        cut = self.route(source, target).is_cut
        self._routes[source, target] = replace(like, is_cut=cut)

    def cut(self, sources: Iterable[str], targets: Iterable[str], *, one_way: bool = False) -> None:
        """Let nothing pass from sources to targets, nor back unless it is `one_way`."""
        targets = list(targets)
        for source in sources:
            for target in targets:
                if source != target:
                    self.route(source, target).is_cut = True
                    if not one_way:
                        self.route(target, source).is_cut = True

    def block_dialing(self, source: str, target: str) -> None:
        """Drop new connections from source to target, as a firewall does; open ones continue."""
        self._undialable.add((source, target))

    def allow_dialing(self, source: str, target: str) -> None:
        self._undialable.discard((source, target))
        self._reopen()

    def can_dial(self, source: str, target: str) -> bool:
        return (source, target) not in self._undialable

    def disconnect(self, one: str, other: str) -> None:
        """Break all connections between two hosts, at both ends."""
        for pipe in list(self._pipes):
            if (pipe.source, pipe.target) == (one, other):
                pipe.give_up()

    def heal(self, routes: Iterable[tuple[str, str]] | None = None) -> None:
        """Undo the cuts of these routes, or of all; what they kept back is sent again."""
        for source, target in self._routes if routes is None else routes:
            self.route(source, target).is_cut = False
        self._reopen()

    def calm(self) -> None:
        """Undo all faults of the network and of DNS."""
        self._routes.clear()
        self._undialable.clear()
        self.dns.calm()
        self.flush()

    def flush(self) -> None:
        """Let everything that is in flight arrive within `RETRY_SECONDS`."""
        soon = trio.current_time() + RETRY_SECONDS
        self._arrivals = [(min(time, soon), number, pipe) for time, number, pipe in self._arrivals]
        heapq.heapify(self._arrivals)
        for pipe in self._pipes:
            pipe.last_arrival = min(pipe.last_arrival, soon)
            pipe.busy_until = min(pipe.busy_until, soon)
        self._reopen()

    def power_off(self, name: str) -> None:
        """Let a host vanish silently; its peers get no answer until it is back."""
        self._down.add(name)
        for pipe in list(self._pipes):
            if pipe.target == name:
                pipe.receiver_dies()
            if pipe.source == name:
                pipe.sender_dies()
        for key in [key for key in self._listeners if key[0] == name]:
            self._listeners.pop(key).die()

    def power_on(self, name: str) -> None:
        """Bring a host back, which resets its old connections when they are used."""
        self._down.discard(name)
        self._reopen()

    def kill(self, name: str) -> None:
        """End a host's processes; its system closes their sockets as if they had done so."""
        for key in [key for key in self._listeners if key[0] == name]:
            self._listeners[key].close()
        for pipe in list(self._pipes):
            if pipe.source == name:
                pipe.sender.close()

    def is_open(self, source: str, target: str) -> bool:
        return not self.route(source, target).is_cut and target not in self._down

    def _reopen(self) -> None:
        self._opened.set()
        self._opened = trio.Event()
        for pipe in list(self._pipes):
            if not self.is_open(pipe.source, pipe.target):
                continue
            pipe.acknowledge_held()
            held, pipe.held = pipe.held, 0
            for _ in range(held):
                self._schedule(pipe, size=0, late=self.rng.uniform(0, RETRY_SECONDS))

    # -- Segments

    def send(self, pipe: Pipe, segment: Segment) -> None:
        """Called by streams; what `segment` holds is counted already."""
        data = segment.data
        if len(data) > 1 and self.rng.random() < self._split:
            middle = self.rng.randrange(1, len(data))
            self._send(pipe, Segment(data[:middle]))
            segment = Segment(data[middle:])
        self._send(pipe, segment)

    def _send(self, pipe: Pipe, segment: Segment) -> None:
        self.counters.segments += 1
        self.packets[pipe.source, pipe.target] += 1
        pipe.under_way.append(segment)
        self._schedule(pipe, len(segment.data))

    def _schedule(self, pipe: Pipe, size: int, late: float = 0.0) -> None:
        """Note when a pipe's next segment arrives: never before one that was sent earlier."""
        route = self.route(pipe.source, pipe.target)
        pause, losses = RETRY_SECONDS, 0
        while route.loss and self.rng.random() < route.loss:
            self.counters.lost += 1
            late, pause, losses = late + pause, 2 * pause, losses + 1
            if losses == MAX_RETRIES:
                pipe.give_up()
                return
        ready = max(trio.current_time(), pipe.busy_until) + size / route.bytes_per_second
        pipe.busy_until = ready
        arrival = ready + late + route.delay + self.rng.random() * route.jitter
        pipe.last_arrival = arrival = max(arrival, pipe.last_arrival)
        heapq.heappush(self._arrivals, (arrival, next(self._numbers), pipe))
        self._departed.set()

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Deliver what was sent, until cancelled."""
        task_status.started()
        while True:
            self._departed = trio.Event()
            with trio.move_on_at(self.next_arrival):
                await self._departed.wait()
            self.deliver()

    @property
    def next_arrival(self) -> float:
        """The time at which `deliver` has something to do."""
        return self._arrivals[0][0] if self._arrivals else float("inf")

    def deliver(self) -> None:
        """Deliver the segments that are due."""
        now = trio.current_time()
        while self._arrivals and self._arrivals[0][0] <= now:
            _, _, pipe = heapq.heappop(self._arrivals)
            self._arrive(pipe)

    def _arrive(self, pipe: Pipe) -> None:
        """Deliver the next segment of a pipe, or keep it back at a cut."""
        if pipe.held or not self.is_open(pipe.source, pipe.target):
            self.counters.held += 1
            pipe.held += 1
        elif pipe.under_way:
            segment = pipe.under_way.popleft()
            self.counters.bytes += len(segment.data)
            pipe.deliver(segment)

    def reset_sent(self) -> None:
        self.counters.resets += 1

    def forget(self, pipe: Pipe) -> None:
        """Called when nothing more can come through a pipe."""
        self._pipes.pop(pipe, None)

    # -- Connections

    async def dial(self, source: str, address: str) -> str:
        """Wait until a SYN reaches the host with this address, and return the name of the host."""
        target = self.dns.host_at(address)
        while target is None or not self.can_dial(source, target):
            self.counters.blocked_dials += target is not None
            await self._opened.wait()
        self.packets[source, target] += 1
        await self.travel(source, target)
        return target

    async def travel(self, source: str, target: str) -> None:
        """Wait as long as one packet takes that is repeated until it arrives."""
        route = self.route(source, target)
        await trio.sleep(route.delay + self.rng.random() * route.jitter)
        while not self.is_open(source, target):
            await self._opened.wait()
            await trio.sleep(self.rng.uniform(0, RETRY_SECONDS))

    def pair(self, client: str, server: str) -> tuple[SimulatedStream, SimulatedStream]:
        there, back = Pipe(self, client, server), Pipe(self, server, client)
        near, far = SimulatedStream(back, there), SimulatedStream(there, back)
        there.sender, there.receiver, back.sender, back.receiver = near, far, far, near
        self._pipes |= {there: None, back: None}
        self.counters.connections += 1
        return near, far

    def listener(self, name: str, port: int) -> SimulatedListener | None:
        return self._listeners.get((name, port))

    def open_port(self, name: str, address: Address) -> SimulatedListener:
        port = address.port or next(
            port for port in count(FIRST_FREE_PORT) if (name, port) not in self._listeners
        )
        bound = Address(address.host, port)
        if (name, port) in self._listeners:
            raise NetworkError(
                errno.EADDRINUSE, f"listen tcp {bound}: bind: address already in use"
            )
        listener = self._listeners[name, port] = SimulatedListener(self, name, bound)
        return listener

    def close_port(self, listener: SimulatedListener) -> None:
        key = listener.name, listener.address.port
        if self._listeners.get(key) is listener:
            del self._listeners[key]


class Host:
    """`trioetcd.wire.net.network.Network` for one host."""

    def __init__(self, network: SimulatedNetwork, name: str) -> None:
        self._network = network
        self.name = name
        self._lookups = SharedLookups(partial(network.dns.look_up, name))

    async def listen(self, address: Address) -> list[trio.abc.Listener[trio.abc.Stream]]:
        await trio.lowlevel.checkpoint()
        return [self._network.open_port(self.name, address)]

    async def look_up(self, address: Address) -> list[str]:
        return [await self._lookups.get(self.name if address.host in OWN_NAMES else address.host)]

    async def connect(self, address: Address) -> trio.abc.Stream:
        network = self._network
        [found] = await self.look_up(address)
        with trio.move_on_after(CONNECT_SECONDS):
            is_loopback = address.host in OWN_NAMES  # which no firewall blocks
            target = self.name if is_loopback else await network.dial(self.name, found)
            listener = network.listener(target, address.port)
            if listener is None or listener.is_full:
                await network.travel(target, self.name)
                network.counters.refused += 1
                words = f"dial tcp {address}: connect: connection refused"
                raise NetworkError(errno.ECONNREFUSED, words)
            near, far = network.pair(self.name, target)
            near.local_port = FIRST_FREE_PORT + network.counters.connections % FREE_PORTS
            near.peer_name, far.peer_name = str(address), f"{self.name}:{near.local_port}"
            listener.arrived(far)
            try:
                await network.travel(target, self.name)
            except BaseException:
                near.reset()
                raise
            return near
        raise NetworkError(errno.ETIMEDOUT, f"dial tcp {address}: i/o timeout")


class SimulatedListener(trio.abc.Listener[trio.abc.Stream]):
    """An open port of a host."""

    def __init__(self, network: SimulatedNetwork, name: str, address: Address) -> None:
        self.name = name
        self.address = address
        self._network = network
        self._waiting: deque[SimulatedStream] = deque()
        self._changed = trio.lowlevel.ParkingLot()
        self._closed = False

    @property
    def is_full(self) -> bool:
        return len(self._waiting) >= ACCEPT_QUEUE_LENGTH

    def arrived(self, stream: SimulatedStream) -> None:
        self._waiting.append(stream)
        self._changed.unpark()

    def die(self) -> None:
        self._closed = True
        self._waiting.clear()
        self._changed.unpark_all()

    async def accept(self) -> trio.abc.Stream:
        await trio.lowlevel.checkpoint()
        while not self._waiting:
            if self._closed:
                raise trio.ClosedResourceError
            await self._changed.park()
        return self._waiting.popleft()

    def close(self) -> None:
        self._network.close_port(self)
        for stream in self._waiting:
            stream.reset()
        self.die()

    async def aclose(self) -> None:
        self.close()
        await trio.lowlevel.checkpoint()
