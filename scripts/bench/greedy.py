"""For scripts/bench.py: a modest client's latencies next to one greedy client.

The greedy client is h2load.  The modest one renews a lease of 5 s, gets and puts, one call after
the other.  Each load runs alone first, to show how much of its speed it keeps.
"""

import argparse
import os
import re
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

import trio
from google.protobuf.json_format import MessageToJson
from google.protobuf.message import Message

from scripts.bench.beside import Place
from scripts.bench.servers import Server
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.pb import etcdserverpb as pb

HEADLINE = (
    "a modest client's milliseconds, median / 99th percentile; a greedy client's calls a second,"
    " and the ratio of the bytes that it receives to those that it receives alone"
)
PAUSE = 0.005  # between two rounds of the modest client's calls
KEYS, LEASES, TTL = 20_000, 5000, 5
LOGIN = pb.AuthenticateRequest(name="root", password="secret")


class Load(NamedTuple):
    """Calls that the greedy client keeps in flight on each connection, each with these messages."""

    method: str  # of gRPC, or a path of the JSON gateway
    messages: Sequence[Message]
    in_flight: int
    flags: Sequence[str] = ()  # for h2load
    max_seconds: float = 3600.0
    has_user: bool = False


class Result(NamedTuple):
    """What the greedy client has achieved.  Bytes also count long responses that are unfinished."""

    calls_per_second: float
    received_bytes: int


def loads() -> dict[str, Load | None]:
    """Reads come first, while the database is small; loads with authentication come last."""
    keys = partial(pb.RangeRequest, key=b"k/", range_end=b"k0")
    by_revision = keys(limit=1, sort_order=2, sort_target=3)
    history = pb.WatchCreateRequest(key=b"k/", range_end=b"k0", start_revision=1)
    hot_key = pb.WatchCreateRequest(key=b"small")
    puts = [pb.RequestOp(request_put=pb.PutRequest(key=b"w/%d" % n)) for n in range(128)]
    pages = [pb.RequestOp(request_range=keys(limit=100))] * 127
    large = pb.PutRequest(key=b"g", value=os.urandom(10**6))
    return {
        "none": None,
        "64 lists": Load("KV/Range", [keys()], 64),
        "256 sorted lists": Load("KV/Range", [by_revision], 256),
        "64 lists of keys": Load("KV/Range", [keys(keys_only=True)], 64),
        "2,000 counts": Load("KV/Range", [keys(count_only=True)], 2000),
        "2,000 gets": Load("KV/Range", [pb.RangeRequest(key=b"k/00000001")], 2000),
        "64 reading transactions": Load("KV/Txn", [pb.TxnRequest(success=pages)], 64),
        "256 unread responses": Load("KV/Range", [keys()], 256, ["--window-bits=0"]),
        "16 lists as JSON": Load("/v3/kv/range", [keys()], 1, ["--h1", "--clients=16"]),
        "64 hashes": Load("Maintenance/HashKV", [pb.HashKVRequest()], 64),
        "16 snapshots": Load("Maintenance/Snapshot", [pb.SnapshotRequest()], 16),
        "64 lists of leases": Load("Lease/LeaseLeases", [pb.LeaseLeasesRequest()], 64),
        "5,000 watches": Load("Watch/Watch", [pb.WatchRequest(create_request=history)] * 5000, 1),
        "5,000 on a hot key": Load(
            "Watch/Watch", [pb.WatchRequest(create_request=hot_key)] * 5000, 1
        ),
        "2,000 puts": Load("KV/Put", [pb.PutRequest(key=b"g", value=bytes(100))], 2000),
        "64 wide transactions": Load("KV/Txn", [pb.TxnRequest(success=puts)], 64),
        "64 mixed transactions": Load("KV/Txn", [pb.TxnRequest(success=[puts[0], *pages])], 64),
        "2,000 grants": Load("Lease/LeaseGrant", [pb.LeaseGrantRequest(TTL=3600)], 2000),
        "16 values of 1 MB": Load("KV/Put", [large], 16, max_seconds=2),  # or the quota is full
        "256 logins": Load("Auth/Authenticate", [LOGIN], 256, has_user=True),
        "a user's 100 connections": Load(
            "KV/Range", [by_revision], 4, ["--clients=100"], has_user=True
        ),
    }


def measure_greedy(server: Server, options: argparse.Namespace) -> None:
    """Print a line for each load whose name has one of the words in `options.greedy`."""
    modest = Place(_modest_port(server, options.modest), 1.0)
    modest.fill(b"k/", KEYS, 500)
    modest.use(_grant_leases)
    has_auth = False
    for what, load in loads().items():
        if not any(word in what for word in options.greedy):
            continue
        if load is not None and load.has_user and not has_auth:
            for user in (LOGIN.name, "modest"):
                modest.ctl("user", "add", f"{user}:{LOGIN.password}")
                modest.ctl("user", "grant-role", user, "root")
            modest.ctl("auth", "enable")
            has_auth = True
        seconds = min(options.seconds, load.max_seconds) if load else options.seconds
        print(f"{what:<24} {server.name:<10}", end=" ")
        modest.use(partial(_measure, load, server.port, seconds))


def _modest_port(server: Server, place: str) -> int:
    ports = [int(address.rpartition(":")[2]) for address in server.addresses]
    # The greedy client's follower is the member after the leader.
    others = {"leader": ports[server.leader], "follower": ports[server.leader - 1]}
    return others.get(place, server.port)


async def _grant_leases(channel: Channel) -> None:
    request = pb.LeaseGrantRequest(TTL=3600).SerializeToString()
    async with trio.open_nursery() as nursery:
        for _ in range(LEASES):
            nursery.start_soon(channel.unary, "/etcdserverpb.Lease/LeaseGrant", request)


@contextmanager
def _running(load: Load | None, port: int, seconds: float, token: str) -> Iterator[list[Result]]:
    """Run the greedy client; afterwards the list has its result."""
    result: list[Result] = []
    if load is None:
        yield result
        return
    with tempfile.NamedTemporaryFile() as body:
        command = ["h2load", "-D", f"{1000 * seconds:.0f}ms", "-m", str(load.in_flight)]
        command += ["-d", body.name, *load.flags, *(["-H", f"token: {token}"] if token else [])]
        if load.method.startswith("/"):
            body.write(MessageToJson(load.messages[0]).encode())
            command.append(f"http://127.0.0.1:{port}{load.method}")
        else:
            for one in load.messages:
                body.write(b"\0" + one.ByteSize().to_bytes(4, "big") + one.SerializeToString())
            command += ["-H", "content-type: application/grpc", "-H", "te: trailers"]
            command.append(f"http://127.0.0.1:{port}/etcdserverpb.{load.method}")
        body.flush()
        with subprocess.Popen(command, stdout=subprocess.PIPE, text=True) as process:
            try:
                yield result
                output = process.communicate(timeout=60)[0]
            finally:
                process.kill()
        found = re.search(r"([\d.]+) req/s.*\((\d+)\) total", output, re.DOTALL)
        if found is None or process.returncode:
            raise SystemExit(f"h2load has failed, with status {process.returncode}")
        result.append(Result(float(found[1]), int(found[2])))


async def _measure(load: Load | None, greedy_port: int, seconds: float, channel: Channel) -> None:
    metadata: tuple[tuple[bytes, bytes], ...] = ()

    async def call(method: str, request: Message) -> bytes:
        path = f"/etcdserverpb.{method}"
        return await channel.unary(path, request.SerializeToString(), metadata=metadata)

    async def token_of(user: str) -> str:
        login = pb.AuthenticateRequest(name=user, password=LOGIN.password)
        return pb.AuthenticateResponse.FromString(await call("Auth/Authenticate", login)).token

    greedy_token = ""
    if load is not None and load.has_user:
        greedy_token = await token_of(LOGIN.name)
        metadata = ((b"token", (await token_of("modest")).encode()),)
    with _running(load, greedy_port, seconds, greedy_token) as alone:
        await trio.sleep(seconds if load else 0)
    grant = pb.LeaseGrantRequest(TTL=TTL)
    lease = pb.LeaseGrantResponse.FromString(await call("Lease/LeaseGrant", grant))
    renewal = pb.LeaseKeepAliveRequest(ID=lease.ID)
    calls = {
        "renewals": ("Lease/LeaseKeepAlive", renewal),
        "gets": ("KV/Range", pb.RangeRequest(key=b"small")),
        "puts": ("KV/Put", pb.PutRequest(key=b"small", value=b"v")),
    }
    took: dict[str, list[float]] = {kind: [] for kind in calls}
    failed = 0
    with _running(load, greedy_port, seconds, greedy_token) as shared:
        end = trio.current_time() + seconds
        while trio.current_time() < end:
            for kind, (method, request) in calls.items():
                began = trio.current_time()
                try:
                    await call(method, request)
                except EtcdError:
                    failed += 1
                took[kind].append(1000 * (trio.current_time() - began))
            await trio.sleep(PAUSE)
    last = pb.LeaseKeepAliveResponse.FromString(await call(*calls["renewals"]))
    shown = [
        f"{kind} {found[len(found) // 2]:6.1f} {found[int(0.99 * len(found))]:7.1f}"
        for kind, found in zip(took, map(sorted, took.values()), strict=True)
    ]
    shown += [f"{one.calls_per_second:8,.0f}/s" for one in shared]
    if alone and alone[0].calls_per_second:
        shown.append(f"{shared[0].received_bytes / alone[0].received_bytes:.2f} of alone")
    shown += [f"{failed} failed"] * (failed > 0) + ["lease lost"] * (last.TTL <= 0)
    shown += ["election"] * (last.header.raft_term != lease.header.raft_term)
    print("   ".join(shown), flush=True)
