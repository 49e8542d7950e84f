"""For scripts/bench.py: the CPU time of work on many keys, compared with etcd.

Each job runs on every server in turn.  Its figure is the CPU time of the server's processes, from
the request until they are idle again, so it includes the commit.  Keys look like Kubernetes', and
are written in a random order, in transactions of random sizes.  Each job checks its result.
"""

import argparse
import math
import random
import statistics
import time
import urllib.request
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import batched, repeat
from pathlib import Path
from typing import Any, NamedTuple

import grpc
from google.protobuf.message import Message

from scripts.bench.compare import ratio
from scripts.bench.large import END, QUOTA, START, key_of
from scripts.bench.servers import Server, add_server_options, compared, scratch_directory
from scripts.bench.tls import processor_seconds
from trioetcd.wire.pb import etcdserverpb as pb

TXN_PUTS = 128  # at most
CALLS_AT_ONCE = 50
KEYS_PER_LEASE = 5  # the job `expiry` has a lease for every so many keys of the size
IDLE_SECONDS, IDLE_SHARE = 0.15, 0.04  # a server is idle if it uses less of a core for so long
READS = 3  # repetitions of a job that changes nothing
SHORT_LOG = ("--snapshot-count=10", "--snapshot-catchup-entries=10")


class Client:
    """Calls one server, and writes the same data to each."""

    def __init__(self, server: Server, size: int, options: argparse.Namespace) -> None:
        self.server = server
        self.size = size
        self._value_bytes: int = options.value_bytes
        self._rng = random.Random(options.seed)
        first = self._rng.randrange(1 << 30)
        self.keys = [key_of(first + number) for number in range(size)]
        limits = [("grpc.max_receive_message_length", -1)]
        self.channel = grpc.insecure_channel(server.addresses[server.leader], limits)
        self.revisions: list[int] = []  # after each `fill`

    def call(self, method: str, request: Message) -> Any:
        return self.call_all(method, [request])[0]

    def call_all(self, method: str, requests: Iterable[Message]) -> list[Any]:
        send, responses = self.channel.unary_unary(f"/etcdserverpb.{method}"), []
        for some in batched(requests, CALLS_AT_ONCE, strict=False):
            parse = getattr(pb, type(some[0]).__name__.replace("Request", "Response")).FromString
            calls = [send.future(one.SerializeToString(), wait_for_ready=True) for one in some]
            responses += [parse(call.result()) for call in calls]
        return responses

    def fill(self, leases: Iterable[int] = repeat(0)) -> None:
        """Put each key once, or as many keys as there are `leases`."""
        rng, size = self._rng, self._value_bytes
        txns, room = [], 0
        for key, lease in zip(rng.sample(self.keys, self.size), leases, strict=False):
            if not room:
                txns.append(pb.TxnRequest())
                room = rng.randint(1, min(TXN_PUTS, 500_000 // size))
            value = rng.randbytes(rng.randint(size // 2, size + size // 2))
            txns[-1].success.add(request_put=pb.PutRequest(key=key, value=value, lease=lease))
            room -= 1
        self.revisions.append(max(one.header.revision for one in self.call_all("KV/Txn", txns)))

    def revision(self) -> int:
        return int(self.call("KV/Range", pb.RangeRequest(key=b"absent")).header.revision)

    def expect(self, found: int, expected: int, what: str) -> None:
        if found != expected:
            raise SystemExit(f"{self.server.name}: {found} {what} instead of {expected}")


# -- Jobs


def replay(client: Client, *, prev_kv: bool = False) -> None:
    create = pb.WatchCreateRequest(key=START, range_end=END, start_revision=1, prev_kv=prev_kv)
    watch = client.channel.stream_stream("/etcdserverpb.Watch/Watch")
    responses = watch(iter([pb.WatchRequest(create_request=create).SerializeToString()]))
    events = 0
    while events < 2 * client.size:
        events += len(pb.WatchResponse.FromString(next(responses)).events)
    responses.cancel()
    client.expect(events, 2 * client.size, "events")


def list_all(client: Client, *, keys_only: bool = False, is_past: bool = False) -> None:
    revision = client.revisions[0] if is_past else 0
    request = pb.RangeRequest(key=START, range_end=END, keys_only=keys_only, revision=revision)
    client.expect(len(client.call("KV/Range", request).kvs), client.size, "keys")


def snapshot(client: Client) -> None:
    *_, last = client.channel.unary_stream("/etcdserverpb.Maintenance/Snapshot")(b"")
    client.expect(len(pb.SnapshotResponse.FromString(last).blob), 32, "bytes of a digest")


def hash_keys(client: Client) -> None:
    client.call("Maintenance/HashKV", pb.HashKVRequest())


def compact(client: Client) -> None:
    """Compact everything.  Deletions at the compact revision would stay, so a put comes first."""
    revision = client.call("KV/Put", pb.PutRequest(key=b"other")).header.revision
    client.call("KV/Compact", pb.CompactionRequest(revision=revision, physical=True))


def delete_all(client: Client) -> None:
    response = client.call("KV/DeleteRange", pb.DeleteRangeRequest(key=START, range_end=END))
    client.expect(response.deleted, client.size, "deletions")


def stop(client: Client) -> None:
    client.server.processes[0].terminate()
    client.server.processes[0].wait()


def start(client: Client) -> None:
    client.server.restart_member(0)


def fill_lease(client: Client) -> None:
    client.call("Lease/LeaseGrant", pb.LeaseGrantRequest(ID=1, TTL=3600))
    client.fill(repeat(1))


def revoke(client: Client) -> None:
    client.call("Lease/LeaseRevoke", pb.LeaseRevokeRequest(ID=1))
    client.expect(client.revision(), client.revisions[-1] + 1, "revisions")


def grant_leases(client: Client) -> None:
    """Grant leases with one key each, which expire in the second after this returns."""
    leases = range(2, 2 + client.size // KEYS_PER_LEASE)
    began = time.monotonic()
    client.call_all("KV/Put", [pb.PutRequest(key=b"other")] * (len(leases) // 20))
    end = time.monotonic() + 3 + 40 * (time.monotonic() - began)  # twice what the grants take
    grants = (pb.LeaseGrantRequest(ID=id, TTL=math.ceil(end - time.monotonic())) for id in leases)
    client.call_all("Lease/LeaseGrant", grants)
    client.fill(leases)
    time.sleep(max(end - 1 - time.monotonic(), 0))
    client.expect(client.revision(), client.revisions[-1], "revisions before the expiry")


def await_expiry(client: Client) -> None:
    while client.revision() < client.revisions[-1] + client.size // KEYS_PER_LEASE:
        time.sleep(0.2)


def _follower(server: Server) -> int:
    return (server.leader + 1) % server.members


def leave_behind(client: Client) -> None:
    client.server.processes[_follower(client.server)].kill()
    client.fill()


def catch_up(client: Client, *, snapshots: int) -> None:
    server = client.server
    server.restart_member(_follower(server))
    with urllib.request.urlopen(f"http://{server.addresses[_follower(server)]}/metrics") as page:
        received = sum(line.startswith(b"etcd_network_snapshot_receive_success") for line in page)
    client.expect(received, snapshots, "snapshots")


class Job(NamedTuple):
    name: str
    work: Callable[[Client], None]
    prepare: Callable[[Client], None] = lambda client: None
    repetitions: int = 1
    is_needed: bool = False  # by the later jobs of its scene


class Scene(NamedTuple):
    """Jobs that run in this order on new servers, whose keys have `versions` versions."""

    jobs: list[Job]
    versions: int = 0
    members: int = 1
    flags: Sequence[str] = ()


HISTORY = [
    Job("replay", replay, repetitions=READS),
    Job("replay-previous", partial(replay, prev_kv=True), repetitions=READS),
    Job("list", list_all, repetitions=READS),
    Job("list-keys", partial(list_all, keys_only=True), repetitions=READS),
    Job("list-past", partial(list_all, is_past=True), repetitions=READS),
    Job("snapshot", snapshot, repetitions=READS),
    Job("hash", hash_keys, repetitions=READS),
    Job("start", start, stop),
    Job("compact-versions", compact, is_needed=True),
    Job("hash-compacted", hash_keys, repetitions=READS),
    Job("delete", delete_all, is_needed=True),
    Job("compact-deleted", compact),
]
SCENES = [
    Scene(HISTORY, versions=2),
    Scene([Job("start-empty", start, stop), Job("revoke", revoke, fill_lease)]),
    Scene([Job("expiry", await_expiry, grant_leases)]),
    Scene([Job("follow-log", partial(catch_up, snapshots=0), leave_behind)], members=3),
    Scene([Job("follow-snapshot", partial(catch_up, snapshots=1), leave_behind)], 0, 3, SHORT_LOG),
]
NAMES = [job.name for scene in SCENES for job in scene.jobs]


# -- Measuring


def main(arguments: Sequence[str]) -> None:
    parser = argparse.ArgumentParser(prog="bench.py bulk", description=__doc__)
    parser.add_argument("jobs", nargs="*", choices=NAMES, help="default: all")
    parser.add_argument("--keys", default="25000,100000", help="comma separated sizes")
    parser.add_argument("--value-bytes", type=int, default=100, help="on average")
    parser.add_argument("--seed", type=int, default=0, help="of the keys, values and their order")
    parser.add_argument("--rounds", type=int, default=1, help="each on new servers")
    add_server_options(parser)
    options = parser.parse_args(arguments)
    wanted = options.jobs or NAMES
    with scratch_directory(options.directory) as scratch:
        commands = compared(options, Path(scratch))
        print("CPU seconds (elapsed seconds), and the first server's CPU time divided by each")
        for size in map(int, options.keys.split(",")):
            for number, scene in enumerate(SCENES):
                if chosen := [job for job in scene.jobs if job.name in wanted]:
                    home = Path(scratch, f"{size}-{number}")
                    servers = [
                        Server(name, [*command, QUOTA, *scene.flags], home / name, scene.members)
                        for name, command in commands.items()
                    ]
                    for _ in range(options.rounds):
                        with _running(servers, size, options) as clients:
                            _play(scene, chosen, clients)
                    for job in chosen:
                        _print_row(job.name, size, servers)


@contextmanager
def _running(
    servers: list[Server], size: int, options: argparse.Namespace
) -> Iterator[list[Client]]:
    with ExitStack() as stack:
        clients = []
        for server in servers:
            server.home.mkdir(parents=True, exist_ok=True)
            stack.callback(server.forget)
            server.start()
            clients.append(Client(server, size, options))
            stack.callback(clients[-1].channel.close)
        yield clients


def _play(scene: Scene, chosen: list[Job], clients: list[Client]) -> None:
    for client in clients * scene.versions:
        client.fill()
    for job in scene.jobs[: scene.jobs.index(chosen[-1]) + 1]:
        if job in chosen or job.is_needed:
            for client in clients * job.repetitions:
                _measure(job, client)


def _measure(job: Job, client: Client) -> None:
    server = client.server
    job.prepare(client)
    before, began = _idle_cpu_seconds(server), time.perf_counter()
    job.work(client)
    server.note(f"{job.name} elapsed", time.perf_counter() - began)
    after = _idle_cpu_seconds(server)
    server.note(job.name, sum(seconds - before.get(pid, 0) for pid, seconds in after.items()))


def _idle_cpu_seconds(server: Server) -> dict[int, float]:
    """Wait until a server is idle, and return the CPU time of each running process."""

    def used() -> dict[int, float]:
        running = [process.pid for process in server.processes if process.poll() is None]
        return {pid: processor_seconds(pid) for pid in running}

    while True:
        before = used()
        time.sleep(IDLE_SECONDS)
        after = used()
        if all(after[pid] - before[pid] < IDLE_SHARE * IDLE_SECONDS for pid in after):
            return after


def _print_row(job: str, size: int, servers: list[Server]) -> None:
    cells = []
    for server in servers:
        cpu, elapsed = (statistics.median(server.figures[name]) for name in (job, f"{job} elapsed"))
        share = ratio(servers[0].figures[job], server.figures[job])
        cells.append(f"{server.name} {cpu:6.3f} ({elapsed:4.1f}) {share:4.2f}x")
    print(f"{job:<17}{size:>9,}   " + "   ".join(cells), flush=True)
