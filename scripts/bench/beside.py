"""For scripts/bench.py: how long small calls take while a server does something large.

A process of its own sends 200 calls a second, reads and writes by turns, each at its time whatever
the ones before it do, and measures from that time.  It shares the cores with everything else, so
it also tells how late it sent its calls: no server can answer sooner.  The sizes are those of a
large installation; `--scale` makes them smaller.
"""

import json
import os
import random
import resource
import select
import socket
import statistics
import subprocess
import sys
import tempfile
import time
import urllib.request
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import trio
from google.protobuf.message import Message

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from trioetcd.cli.ctl.prometheus import parse
from trioetcd.cli.tools.doctor.performance import KINDS, STALLS
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.channel import Channel, open_channel
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.pb import etcdserverpb as pb

CALLS = 200  # a second
SETTLE_SECONDS = 0.5  # of measuring before and after
RETRY_SECONDS = 4.0  # for what is done again and again
TXN_PUTS = 100
HELLO = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n" + b"\0\0\0\4\0\0\0\0\0"  # SETTINGS without any
REQUEST = b"GET /version HTTP/1.1\r\nhost: etcd\r\n\r\n"
FREE_DESCRIPTORS = 100


@dataclass
class Place:
    """A server, and how much of everything it gets."""

    port: int
    scale: float

    def count(self, whole: int) -> int:
        return max(1, round(whole * self.scale))

    def ctl(self, *arguments: str) -> None:
        done = subprocess.run(
            self.command(*arguments), stdout=subprocess.DEVNULL, stderr=subprocess.PIPE
        )
        if done.returncode:
            raise SystemExit(f"etcdctl {' '.join(arguments)}: {done.stderr.decode()}")

    def command(self, *arguments: str) -> list[str]:
        flags = [f"--endpoints=127.0.0.1:{self.port}", "--command-timeout=600s"]
        return ["env", "ETCDCTL_API=3", "etcdctl", *flags, *arguments]

    def has(self, prefix: str) -> bool:
        """Whether an operation before this one has put such keys."""
        command = self.command("get", "--prefix", prefix, "--keys-only", "--limit=1")
        return bool(subprocess.run(command, capture_output=True, check=True).stdout)

    def use(self, work: Callable[[Channel], Awaitable[None]]) -> None:
        async def connected() -> None:
            address = Address("127.0.0.1", self.port)
            async with open_channel(RealNetwork(), address, random.Random()) as channel:
                await work(channel)

        trio.run(connected)

    def fill(self, prefix: bytes, keys: int, size: int, times: int = 1) -> None:
        """Put so many keys, with values of `size` bytes by chance, so many times."""
        in_one = max(1, min(TXN_PUTS, (1 << 20) // (size + 100)))
        places = [
            range(first, min(first + in_one, keys))
            for _ in range(times)
            for first in range(0, keys, in_one)
        ]

        async def put(channel: Channel) -> None:
            while places:
                txn = pb.TxnRequest()
                for number in places.pop():
                    one = txn.success.add().request_put
                    one.key, one.value = b"%b%08d" % (prefix, number), os.urandom(size)
                await channel.unary("/etcdserverpb.KV/Txn", txn.SerializeToString())

        async def put_side_by_side(channel: Channel) -> None:
            async with trio.open_nursery() as nursery:
                for _ in range(10):
                    nursery.start_soon(put, channel)

        self.use(put_side_by_side)


# -- What is large


def again(work: Callable[[], object]) -> None:
    until = time.monotonic() + RETRY_SECONDS
    while time.monotonic() < until:
        work()


def fill_list(place: Place) -> None:
    if not place.has("list/"):
        place.fill(b"list/", place.count(100_000), 1000)


def lists(place: Place) -> Iterator[None]:
    fill_list(place)
    yield
    again(lambda: place.ctl("get", "--prefix", "list/"))


def pages(place: Place) -> Iterator[None]:
    fill_list(place)
    yield
    call_again(place, "Range", pb.RangeRequest(key=b"list/", range_end=b"list0", limit=500))


def large_values(place: Place) -> Iterator[None]:
    yield
    call_again(place, "Put", pb.PutRequest(key=b"large", value=os.urandom(1 << 20)))


def call_again(place: Place, method: str, message: Message) -> None:
    """One call after the other."""
    request = message.SerializeToString()

    async def call(channel: Channel) -> None:
        with trio.move_on_after(RETRY_SECONDS):
            while True:
                await channel.unary(f"/etcdserverpb.KV/{method}", request)

    place.use(call)


def deletion(place: Place) -> Iterator[None]:
    place.fill(b"gone/", place.count(200_000), 100)
    command = place.command("watch", "--prefix", "gone/")
    watch = subprocess.Popen(command, stdout=subprocess.DEVNULL)
    time.sleep(1)
    yield
    place.ctl("del", "--prefix", "gone/")
    time.sleep(1)
    watch.kill()
    watch.wait()


def connections(place: Place, hello: bytes = HELLO) -> Iterator[None]:
    """Each says hello, is answered, waits, and goes."""
    soft, _ = resource.getrlimit(resource.RLIMIT_NOFILE)
    count = min(place.count(5000), soft - FREE_DESCRIPTORS)
    yield
    opened = select.epoll()
    clients: dict[int, socket.socket] = {}
    for _ in range(count):
        client = socket.create_connection(("127.0.0.1", place.port))
        client.sendall(hello)
        clients[client.fileno()] = client
        opened.register(client, select.EPOLLIN | select.EPOLLONESHOT)
    answered = 0
    while answered < count:
        answered += len(opened.poll())
    time.sleep(1)
    for client in clients.values():
        client.close()
    opened.close()
    time.sleep(1)


def fill_gigabyte(place: Place) -> None:
    if not place.has("fat/"):
        place.fill(b"fat/", place.count(10_000), 100_000)


def snapshot(place: Place) -> Iterator[None]:
    fill_gigabyte(place)
    yield
    with tempfile.TemporaryDirectory() as folder:
        place.ctl("snapshot", "save", f"{folder}/snapshot")


def sorting(place: Place) -> Iterator[None]:
    place.fill(b"sort/", place.count(300_000), 100)
    yield
    again(lambda: place.ctl("get", "--prefix", "sort/", "--sort-by=VALUE", "--limit=100"))


def defragmentation(place: Place) -> Iterator[None]:
    fill_gigabyte(place)
    yield
    place.ctl("defrag")


def compaction(place: Place) -> Iterator[None]:
    place.fill(b"old/", TXN_PUTS, 100, times=place.count(5000))
    status = place.command("get", "absent", "-w=json")
    revision = json.loads(subprocess.run(status, capture_output=True, check=True).stdout)
    yield
    place.ctl("compact", "--physical", str(revision["header"]["revision"]))


def leases(place: Place) -> Iterator[None]:
    """Granted one after the other, they end within the same second."""
    left, end = place.count(20_000), time.monotonic() + 10 + 20 * place.scale

    async def grant(channel: Channel) -> None:
        nonlocal left
        while left:
            left -= 1
            request = pb.LeaseGrantRequest(TTL=max(2, round(end - time.monotonic())))
            await channel.unary("/etcdserverpb.Lease/LeaseGrant", request.SerializeToString())

    async def grant_side_by_side(channel: Channel) -> None:
        async with trio.open_nursery() as nursery:
            for _ in range(20):
                nursery.start_soon(grant, channel)

    place.use(grant_side_by_side)
    time.sleep(max(0.0, end - time.monotonic() - 1))
    yield
    time.sleep(5)


OPERATIONS: dict[str, Callable[[Place], Iterator[None]]] = {
    "a list of 100,000 keys of 1 KB, again and again": lists,
    "the same list in pages of 500": pages,
    "values of 1 MB": large_values,
    "a deletion of 200,000 keys under a watch": deletion,
    "5,000 connections that open, then close": connections,
    "5,000 connections of HTTP/1.1": partial(connections, hello=REQUEST),
    "300,000 keys sorted by value": sorting,
    "a compaction of 500,000 revisions": compaction,
    "20,000 leases that expire at once": leases,
    "a defragmentation of 1 GB": defragmentation,
    "a snapshot of 1 GB": snapshot,
}


# -- The small calls


@dataclass
class Latencies:
    """In milliseconds, of the calls beside one operation."""

    reads: list[float] = field(default_factory=list)
    writes: list[float] = field(default_factory=list)
    late: list[float] = field(default_factory=list)  # by how much each call was sent late
    failed: int = 0  # of both; they count as long as they took

    def shown(self) -> str:
        shown = [
            f"{kind} {statistics.median(found):6.1f} {_p99(found):7.1f} {max(found):7.1f}"
            for kind, found in (
                ("reads", self.reads),
                ("writes", self.writes),
                ("sent late", self.late),
            )
        ]
        return "   ".join(shown + [f"{self.failed} failed"] * (self.failed > 0))


def _p99(found: list[float]) -> float:
    return sorted(found)[int(0.99 * len(found))]


@contextmanager
def small_calls(port: int) -> Iterator[Latencies]:
    """Complete when the block has ended."""
    found = Latencies()
    command = [sys.executable, __file__, str(port)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        process.stdout.readline()  # connected
        time.sleep(SETTLE_SECONDS)
        yield found
        time.sleep(SETTLE_SECONDS)
        process.stdin.close()
        found.reads, found.writes, found.late, found.failed = json.loads(process.stdout.read())


HEADLINE = (
    "milliseconds, median / 99th percentile / longest; sizes times {:g}; then trioetcd's steps of"
    " over 20 ms, by kind"
)


def measure_beside(name: str, port: int, word: str, scale: float) -> None:
    """Print a line for each operation with `word` in its name."""
    for what, operation in OPERATIONS.items():
        if word not in what:
            continue
        work = operation(Place(port, scale))
        next(work)
        os.sync()  # or the disk still writes what was put before, also by the server before this
        before = long_steps(port)
        with small_calls(port) as found:
            next(work, None)
        long = (long_steps(port) - before).items()
        steps = ", ".join(f"{count} {kind}" for kind, count in long)
        print(f"{what:<50} {name:<10} {found.shown()}   {steps}".rstrip(), flush=True)


def long_steps(port: int) -> Counter[str]:
    """Steps of over 20 ms, by kind; `collector` is the garbage collector.  Etcd counts none."""
    with urllib.request.urlopen(f"http://127.0.0.1:{port}/metrics", timeout=60) as answer:
        found = parse(answer.read().decode())
    return Counter({kind: int(found.number(STALLS, kind=kind)) for kind in KINDS})


async def send_small_calls(port: int) -> None:
    """Until standard input ends; then print how long each took."""
    read = pb.RangeRequest(key=b"small").SerializeToString()
    write = pb.PutRequest(key=b"small", value=b"v" * 100).SerializeToString()
    found: tuple[list[float], list[float]] = [], []
    late: list[float] = []
    failed = 0

    async def call(channel: Channel, number: int, at: float) -> None:
        nonlocal failed
        is_write = number % 2
        method, message = ("Put", write) if is_write else ("Range", read)
        try:
            await channel.unary(f"/etcdserverpb.KV/{method}", message)
        except EtcdError:
            failed += 1
        found[is_write].append(round(1000 * (trio.current_time() - at), 2))

    async with open_channel(RealNetwork(), Address("127.0.0.1", port), random.Random()) as channel:
        await channel.unary("/etcdserverpb.KV/Put", write)
        print("connected", flush=True)
        async with trio.open_nursery() as nursery:
            began, number = trio.current_time(), 0
            while not select.select([sys.stdin], [], [], 0)[0]:
                number += 1
                at = began + number / CALLS
                await trio.sleep_until(at)
                late.append(round(1000 * (trio.current_time() - at), 2))
                nursery.start_soon(call, channel, number, at)
    print(json.dumps([*found, late, failed]))


if __name__ == "__main__":
    trio.run(send_small_calls, int(sys.argv[1]))
