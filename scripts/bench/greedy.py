"""For scripts/bench.py: a modest client's latencies next to one greedy client.

The greedy client is one connection of h2load.  The modest one renews a lease of 5 s, gets and puts,
one call after the other, at the same member.
"""

from __future__ import annotations

import os
import subprocess
import tempfile
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

import trio
from google.protobuf.message import Message

from scripts.bench.beside import Place
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.pb import etcdserverpb as pb

HEADLINE = "a modest client's milliseconds, median / 99th percentile, next to one greedy client"
SECONDS = 10.0  # for each kind, times the scale
PAUSE = 0.01  # between two rounds of the modest client's calls
KEYS, TTL = 20_000, 5
LOGIN = pb.AuthenticateRequest(name="root", password="secret")


class Load(NamedTuple):
    """Calls that the greedy client keeps in flight, each with these messages."""

    method: str
    messages: Sequence[Message]
    in_flight: int
    seconds: float = SECONDS


def loads() -> dict[str, Load | None]:
    """Logins come last, because they need authentication."""
    everything = pb.RangeRequest(key=b"k/", range_end=b"k0")
    by_revision = pb.RangeRequest(key=b"k/", range_end=b"k0", limit=1, sort_order=2, sort_target=3)
    history = pb.WatchCreateRequest(key=b"k/", range_end=b"k0", start_revision=1)
    puts = [pb.RequestOp(request_put=pb.PutRequest(key=b"w/%d" % n)) for n in range(128)]
    large = pb.PutRequest(key=b"g", value=os.urandom(10**6))
    return {
        "none": None,
        "64 lists": Load("KV/Range", [everything], 64),
        "256 sorted lists": Load("KV/Range", [by_revision], 256),
        "5,000 watches": Load("Watch/Watch", [pb.WatchRequest(create_request=history)] * 5000, 1),
        "2,000 puts": Load("KV/Put", [pb.PutRequest(key=b"g", value=bytes(100))], 2000),
        "64 wide transactions": Load("KV/Txn", [pb.TxnRequest(success=puts)], 64),
        "16 values of 1 MB": Load("KV/Put", [large], 16, seconds=3),  # longer would fill the quota
        "256 logins": Load("Auth/Authenticate", [LOGIN], 256),
    }


def measure_greedy(name: str, port: int, word: str, scale: float) -> None:
    """Print a line for each load with `word` in its name."""
    place = Place(port, scale)
    place.fill(b"k/", KEYS, 500)
    for what, load in loads().items():
        if word not in what:
            continue
        has_auth = load is not None and load.messages[0] is LOGIN
        if has_auth:
            place.ctl("user", "add", f"{LOGIN.name}:{LOGIN.password}")
            place.ctl("auth", "enable")
        place.use(partial(_measure, place, load, has_auth, f"{what:<22} {name:<10}"))


@contextmanager
def _running(load: Load | None, port: int) -> Iterator[None]:
    if load is None:
        yield
        return
    with tempfile.NamedTemporaryFile() as body:
        for message in load.messages:
            body.write(b"\0" + message.ByteSize().to_bytes(4, "big") + message.SerializeToString())
        body.flush()
        command = ["h2load", "-D", "3600", "-c", "1", "-m", str(load.in_flight), "-d", body.name]
        command += ["-H", "content-type: application/grpc", "-H", "te: trailers"]
        command.append(f"http://127.0.0.1:{port}/etcdserverpb.{load.method}")
        with subprocess.Popen(command, stdout=subprocess.DEVNULL) as process:
            try:
                yield
                if process.poll() is not None:
                    raise SystemExit(f"h2load has exited early, with status {process.returncode}")
            finally:
                process.kill()


async def _measure(
    place: Place, load: Load | None, has_auth: bool, title: str, channel: Channel
) -> None:
    metadata: tuple[tuple[bytes, bytes], ...] = ()

    async def call(method: str, request: Message) -> bytes:
        path = f"/etcdserverpb.{method}"
        return await channel.unary(path, request.SerializeToString(), metadata=metadata)

    if has_auth:
        login = pb.AuthenticateResponse.FromString(await call("Auth/Authenticate", LOGIN))
        metadata = ((b"token", login.token.encode()),)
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
    with _running(load, place.port):
        end = trio.current_time() + (load.seconds if load else SECONDS) * place.scale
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
        f"{kind} {found[len(found) // 2]:7.1f} {found[int(0.99 * len(found))]:7.1f}"
        for kind, found in zip(took, map(sorted, took.values()), strict=True)
    ]
    shown += [f"{failed} failed"] * (failed > 0) + ["lease lost"] * (last.TTL <= 0)
    shown += ["election"] * (last.header.raft_term != lease.header.raft_term)
    print(title, "   ".join(shown), flush=True)
