"""What read replicas cost the leader of three voters, in CPU time of each process.

    python -m scripts.soak.replica_costs [watchers] [reads] [further] [embedded]

Each figure is the median of three rounds.  `reads` needs h2load.
"""

import argparse
import random
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack, asynccontextmanager, contextmanager
from functools import partial
from pathlib import Path
from statistics import median

import trio

import trioetcd
from scripts.bench.servers import Server
from scripts.bench.tls import processor_seconds
from scripts.bench.workloads import repeat_call
from tests.free_port import free_port
from trioetcd.wire.grpc.client.channel import Channel, open_channel
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.support.tasks import background_tasks

SERVE = [sys.executable, "-m", "trioetcd", "serve"]
ROUNDS, SECONDS = 3, 3.0
PUTS_PER_SECOND = 1000
UNBATCHED = 100  # puts per second; busy CPUs make larger batches, which hide a replica's cost
STREAMS, WATCHES = 10, 1000  # on each stream; each has a key of its own, and each put an event
READS = 5000


@contextmanager
def running(server: Server) -> Iterator[Server]:
    server.home.mkdir()
    try:
        server.start()
        yield server
    finally:
        server.stop()


def replica_of(cluster: Server, name: str) -> Server:
    url = f"http://127.0.0.1:{cluster.port}"
    return Server(name, [*SERVE, "--replica"], cluster.home / name, join_url=url)


@asynccontextmanager
async def channel_to(server: Server) -> AsyncIterator[Channel]:
    address = Address("127.0.0.1", server.port)
    async with open_channel(RealNetwork(), address, random.Random()) as channel:
        yield channel


def leaders_cpu(*servers: Server) -> list[float]:
    return [processor_seconds(server.processes[server.leader].pid) for server in servers]


async def cost_of_puts(
    cluster: Server, *others: Server, rate: int = PUTS_PER_SECOND
) -> list[float]:
    """Microseconds per put of the leader and of the others, at a steady rate."""
    count = int(SECONDS * rate)
    async with channel_to(cluster) as channel:
        before, began = leaders_cpu(cluster, *others), trio.current_time()
        async with trio.open_nursery() as nursery:
            for number in range(count):
                await trio.sleep_until(began + number / rate)
                put = pb.PutRequest(key=b"key/%d" % number, value=bytes(100)).SerializeToString()
                nursery.start_soon(channel.unary, "/etcdserverpb.KV/Put", put)
    after = leaders_cpu(cluster, *others)
    return [1e6 * (end - start) / count for start, end in zip(before, after, strict=True)]


async def cost_with_watchers(cluster: Server, replica: Server) -> list[float]:
    async def follow(first: int, task_status: trio.TaskStatus[None]) -> None:
        async with channel.stream("/etcdserverpb.Watch/Watch") as stream:
            for number in range(first, first + WATCHES):
                request = pb.WatchRequest(create_request={"key": b"key/%d" % number})
                await stream.send(request.SerializeToString())
            for _ in range(WATCHES):
                await stream.receive()
            task_status.started()
            async for _ in stream:
                pass

    async with channel_to(replica) as channel, background_tasks() as nursery:
        for stream in range(STREAMS):
            await nursery.start(follow, stream * WATCHES)
        return await cost_of_puts(cluster, replica)


def show(what: str, rounds: list[list[float]], *names: str) -> None:
    columns = zip(names, zip(*rounds, strict=True), strict=False)
    figures = (f"{name} {median(all):.1f} ({min(all):.1f}-{max(all):.1f})" for name, all in columns)
    print(f"{what}: {', '.join(figures)}", flush=True)


def watchers(cluster: Server) -> None:
    with running(replica_of(cluster, "watched")) as replica:
        without, watched = [], []
        for _ in range(ROUNDS):
            without.append(trio.run(cost_of_puts, cluster, replica))
            watched.append(trio.run(cost_with_watchers, cluster, replica))
    show("µs per put, no watchers", without, "leader", "replica")
    show(f"µs per put, {STREAMS * WATCHES} watchers on the replica", watched, "leader", "replica")


def reads(cluster: Server) -> None:
    request = pb.RangeRequest(key=b"key/0").SerializeToString()
    body = cluster.home / "request"
    body.write_bytes(b"\0" + len(request).to_bytes(4, "big") + request)
    with running(replica_of(cluster, "read")) as replica:
        for name, asked in (("leader", cluster), ("replica", replica)):
            rounds, url = [], f"http://127.0.0.1:{asked.port}/etcdserverpb.KV/Range"
            for _ in range(ROUNDS):
                before = leaders_cpu(cluster, replica)
                count, rate = repeat_call("h2load", url, body, "1", "100", SECONDS)
                used = zip(before, leaders_cpu(cluster, replica), strict=True)
                rounds.append([*(1e6 * (end - start) / count for start, end in used), rate])
            show(f"µs per linearizable read at the {name}", rounds, "leader", "replica", "reads/s")


def further(cluster: Server) -> None:
    with ExitStack() as stack:
        replicas: list[Server] = []
        for count in (0, 1, 2, 4):
            while len(replicas) < count:
                replica = replica_of(cluster, f"further{len(replicas)}")
                replicas.append(stack.enter_context(running(replica)))
            for rate in (PUTS_PER_SECOND, UNBATCHED):
                puts = partial(cost_of_puts, cluster, *replicas[:1], rate=rate)
                rounds = [trio.run(puts) for _ in range(ROUNDS)]
                show(f"µs per put, {rate} a second, {count} replicas", rounds, "leader", "replica")


async def cost_of_reads(read: Callable[[], Awaitable[object]], server: Server) -> list[float]:
    """Microseconds per read, one at a time: of this process, of the server, and on the clock."""
    before = time.process_time(), *leaders_cpu(server), time.perf_counter()
    for _ in range(READS):
        await read()
    after = time.process_time(), *leaders_cpu(server), time.perf_counter()
    return [1e6 * (end - start) / READS for start, end in zip(before, after, strict=True)]


async def read_both_ways(cluster: Server) -> None:
    url, own = f"http://127.0.0.1:{cluster.port}", f"http://127.0.0.1:{free_port()}"
    settings = trioetcd.NodeSettings(name="app", peer_urls=(own,), join=(url,), replica=True)
    async with (
        trioetcd.open_node(settings) as node,
        node.client() as local,
        trioetcd.open_client(url) as remote,
    ):
        for name, client in (("an embedded replica", local), ("TCP", remote)):
            read = partial(client.get, "key/0", serializable=True)
            rounds = [await cost_of_reads(read, cluster) for _ in range(ROUNDS)]
            show(f"µs per serializable read through {name}", rounds, "program", "server", "elapsed")


def embedded(cluster: Server) -> None:
    trio.run(read_both_ways, cluster)


def main() -> None:
    parts = {part.__name__: part for part in (watchers, reads, further, embedded)}
    parser = argparse.ArgumentParser(description=__doc__.partition("\n")[0])
    parser.add_argument("parts", nargs="*", choices=[*parts, "all"], default="all")
    chosen = parser.parse_args().parts
    for name in parts if "all" in chosen else chosen:
        with (
            tempfile.TemporaryDirectory() as directory,
            running(Server("voter", SERVE, Path(directory, "cluster"), members=3)) as cluster,
        ):
            trio.run(cost_of_puts, cluster)
            parts[name](cluster)


if __name__ == "__main__":
    main()
