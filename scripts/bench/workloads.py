"""For scripts/bench.py: what the servers are asked to do, and how that is counted."""

import argparse
import random
import re
import struct
import subprocess
import time
from collections.abc import Callable
from contextlib import AsyncExitStack
from pathlib import Path

import trio
from google.protobuf.message import Message

from scripts.bench.servers import Server
from scripts.bench.tls import OBJECT_BYTES, processor_seconds, update
from tests.interop.etcd_programs import EXTRA
from trioetcd.wire.grpc.client.channel import Channel, open_channel
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.pb import etcdserverpb

LISTED, OBJECTS = 1000, 500  # keys that a `list` answers with, and objects of Kubernetes
LARGE_BYTES = 64 * 1024  # of a value that `large` puts
TRIAL_CALLS = 200  # which tell how many calls fill the time
KEYS = 300_000  # for `memory` and `restart`
WATCHED_PUTS, WRITERS = 1000, 10
BY_ETCDS_TOOL = {  # the arguments of etcd's `benchmark`; the number of calls follows
    "lone:put": "put --val-size=100 --total",
    "lone:get": "range bench/key --total",
    "new-watches": "watch --streams=10 --watched-key-total=1000 --put-total=1 --watch-per-stream",
}


def measure(shape: str) -> Callable[[list[Server], str, argparse.Namespace], None]:
    if shape == "memory":
        return measure_memory
    if shape == "restart":
        return measure_restart
    if shape == "start":
        return measure_start
    if shape in BY_ETCDS_TOOL:
        return measure_by_etcds_tool
    if shape.startswith("watch:"):
        return measure_watches
    return measure_calls


def measure_calls(servers: list[Server], shape: str, options: argparse.Namespace) -> None:
    """Calls per second through h2load, `connections x in flight`."""
    kind, _, size = shape.partition(":")
    connections, in_flight = size.split("x")
    path, message = request_of(kind)
    for server in servers:
        if kind == "list":
            fill(server, LISTED)
        elif kind == "objects":
            fill(server, OBJECTS, b"objects/", OBJECT_BYTES)
    payload = message.SerializeToString()

    def load(server: Server, seconds: float) -> tuple[int, float]:
        body = server.home / "body"
        body.write_bytes(b"\0" + struct.pack(">I", len(payload)) + payload)
        scheme = server.security.client_scheme
        url = f"{scheme}://127.0.0.1:{server.port}/etcdserverpb.KV/{path}"
        return repeat_call(options.generator, url, body, connections, in_flight, seconds)

    for _ in range(options.rounds):
        for server in servers:
            before, cost = server.revision(), server.cost()
            done, rate = load(server, options.seconds)
            for whose, figure in zip(("leader", "follower"), cost.per_call(done), strict=True):
                server.note(f"{shape} {whose}", figure)
            moved = server.revision() - before
            if moved != (done if kind in ("put", "large", "txn", "update") else 0):
                raise SystemExit(f"{server.name}: {done} calls but {moved} revisions")
            server.note(shape, rate)


def request_of(kind: str) -> tuple[str, Message]:
    """The method, and what is asked of it again and again."""
    key = b"bench/key"
    put = etcdserverpb.PutRequest(key=key, value=b"v" * 100)
    if kind == "put":
        return "Put", put
    if kind == "large":
        return "Put", etcdserverpb.PutRequest(key=key, value=b"v" * LARGE_BYTES)
    if kind == "delete":  # of nothing: what is there can be deleted only once
        return "DeleteRange", etcdserverpb.DeleteRangeRequest(key=b"bench/absent")
    if kind == "txn":  # a comparison that holds, a put and a range
        txn = etcdserverpb.TxnRequest()
        comparison = txn.compare.add()
        comparison.key, comparison.target = b"bench/absent", etcdserverpb.Compare.VERSION
        comparison.version = 0
        txn.success.add().request_put.CopyFrom(put)
        txn.success.add().request_range.key = key
        return "Txn", txn
    if kind == "update":
        return "Txn", update()
    if kind == "list":
        return "Range", etcdserverpb.RangeRequest(
            key=b"memory/", range_end=b"memory0", limit=LISTED
        )
    if kind == "objects":
        return "Range", etcdserverpb.RangeRequest(key=b"objects/", range_end=b"objects0")
    return "Range", etcdserverpb.RangeRequest(key=key)


def repeat_call(
    generator: str, url: str, body: Path, connections: str, in_flight: str, seconds: float
) -> tuple[int, float]:
    """The calls that succeeded, and their rate per second.

    `generator` is h2load or a program that takes the same options, as grpcload.go.  The number
    of calls is fixed beforehand (a trial run sets it): a run that ends by time leaves calls open,
    and then nothing can be counted exactly.
    """

    def run(calls: int) -> tuple[int, float]:
        command = [generator, f"--requests={calls}", f"--clients={connections}"]
        command += [f"--max-concurrent-streams={in_flight}", f"--data={body}"]
        command += ["--header=content-type: application/grpc", "--header=te: trailers", url]
        answer = subprocess.run(command, capture_output=True, check=True, text=True).stdout
        rate = re.search(r"([\d.]+) req/s", answer)
        succeeded = re.search(r"(\d+) succeeded, (\d+) failed, (\d+) errored", answer)
        if rate is None or succeeded is None or succeeded[2] != "0" or succeeded[3] != "0":
            raise SystemExit(f"{generator} failed:\n{answer}")
        return int(succeeded[1]), float(rate[1])

    at_least = int(connections) * int(in_flight)
    trial, rate = run(max(at_least, TRIAL_CALLS))
    done, rate = run(max(at_least, int(rate * seconds)))
    return trial + done, rate


def measure_by_etcds_tool(servers: list[Server], shape: str, options: argparse.Namespace) -> None:
    """Calls per second of one Go client that has all endpoints, and calls them in turn."""
    tools = [tool for path in EXTRA.values() if (tool := path.with_name("benchmark")).exists()]
    if not tools:
        raise SystemExit(f"{shape} needs etcd's `benchmark` next to an etcd of TRIOETCD_EXTRA_ETCD")
    calls = int(options.seconds * TRIAL_CALLS * 2)
    for _ in range(options.rounds):
        for server in servers:
            command = [tools[-1], f"--endpoints={','.join(server.addresses)}"]
            command += [*BY_ETCDS_TOOL[shape].split(), str(calls)]
            output = subprocess.run(command, capture_output=True, check=True, text=True).stdout
            rate = re.search(r"Requests/sec:\s+([\d.]+)", output)
            if rate is None or "Error distribution" in output:
                raise SystemExit(f"{server.name}: benchmark failed:\n{output}")
            server.note(shape, float(rate[1]))


def measure_watches(servers: list[Server], shape: str, options: argparse.Namespace) -> None:
    """Events per second, `streams x watches on each`, all of one key that is being put."""
    streams, watches = map(int, shape.removeprefix("watch:").split("x"))
    for _ in range(options.rounds):
        for server in servers:
            began = time.perf_counter()
            events = trio.run(watch, server.port, streams, watches)
            server.note(shape, events / (time.perf_counter() - began))


async def watch(port: int, streams: int, watches: int) -> int:
    """Put WATCHED_PUTS times with all watches open; return when each has received every put."""
    network = RealNetwork(reuse_port=False, reuse_address=False)
    create = etcdserverpb.WatchCreateRequest(key=b"bench/watched")
    request = etcdserverpb.WatchRequest(create_request=create).SerializeToString()
    put = etcdserverpb.PutRequest(key=b"bench/watched", value=b"v" * 100).SerializeToString()
    ready = trio.Semaphore(0)

    async def follow(channel: Channel) -> None:
        async with channel.stream("/etcdserverpb.Watch/Watch") as stream:
            for _ in range(watches):
                await stream.send(request)
            created = told = 0
            while told < watches * WATCHED_PUTS:
                message = await stream.receive()
                if message is None:
                    raise SystemExit("a watch has ended")
                response = etcdserverpb.WatchResponse.FromString(message)
                told += len(response.events)
                if response.created:
                    created += 1
                    if created == watches:
                        ready.release()

    async def write(channel: Channel, count: int) -> None:
        for _ in range(count):
            await channel.unary("/etcdserverpb.KV/Put", put)

    async with AsyncExitStack() as stack:
        address = Address("127.0.0.1", port)
        channels = [
            await stack.enter_async_context(open_channel(network, address, random.Random()))
            for _ in range(streams + 1)
        ]
        async with trio.open_nursery() as nursery:
            for channel in channels[1:]:
                nursery.start_soon(follow, channel)
            for _ in range(streams):
                await ready.acquire()
            for _ in range(WRITERS):
                nursery.start_soon(write, channels[0], WATCHED_PUTS // WRITERS)
    return streams * watches * WATCHED_PUTS


def measure_memory(servers: list[Server], shape: str, options: argparse.Namespace) -> None:
    """Resident MiB of a fresh server after KEYS keys with 100-byte values."""
    for server in servers:
        server.forget()
        server.start()
        before = server.revision()
        fill(server, KEYS)
        if server.revision() - before != KEYS // 100:
            raise SystemExit(f"{server.name}: keys are missing")
        server.note(shape, server.resident_bytes() / 2**20)


def fill(server: Server, keys: int, prefix: bytes = b"memory/", size: int = 100) -> None:
    """Write so many keys, with values of `size` bytes, in transactions of 100 puts."""
    import grpc  # only here: the calls themselves are not measured

    target = f"127.0.0.1:{server.port}"
    if server.security.clients:
        roots = (server.security.folder / "ca.pem").read_bytes()
        opened = grpc.secure_channel(target, grpc.ssl_channel_credentials(roots))
    else:
        opened = grpc.insecure_channel(target)
    with opened as channel:
        txn = channel.unary_unary("/etcdserverpb.KV/Txn")
        pending = []
        for first in range(0, keys, 100):
            request = etcdserverpb.TxnRequest()
            for number in range(first, first + 100):
                put = request.success.add().request_put
                put.key, put.value = b"%s%012d" % (prefix, number), b"v" * size
            pending.append(txn.future(request.SerializeToString()))
            if len(pending) == 50:
                for call in pending:
                    call.result()
                pending.clear()
        for call in pending:
            call.result()


def measure_start(servers: list[Server], shape: str, options: argparse.Namespace) -> None:
    """CPU seconds of a member without data, from its start to its first answers."""
    for _ in range(options.rounds):
        for server in servers:
            server.stop()
            server.start()
            server.note(shape, processor_seconds(server.processes[0].pid))


def measure_restart(servers: list[Server], shape: str, options: argparse.Namespace) -> None:
    """Seconds from start to the first answered range, on the data `memory` left."""
    for _ in range(options.rounds):
        for server in servers:
            server.stop()
            server.note(shape, server.start())
