"""Compare trioetcd with Go's etcd on every RPC that can be repeated, and its common options.

Prints, for each row, calls per second, CPU time per call, and the ratio to the fastest Go server;
then the lowest ratio and the geometric mean.  The Go servers are those in TRIOETCD_EXTRA_ETCD, or
else the installed ones.  Rows have 10 connections with 10 calls in flight each, JSON rows one each.
A row with a sibling, such as a put with a quota, also has the ratio to our own rate without that
difference.  etcd has no quotas for prefixes, and runs those rows without one.
A row counts only if the server's metrics show no failed call.

    python scripts/bench.py sweep                           # about 30 minutes with two Go servers
    python scripts/bench.py sweep --quick                   # about 3 minutes
    python scripts/bench.py sweep lease "as a user"         # rows whose names contain these words
    python scripts/bench.py sweep --generator /tmp/grpcload # single gRPC calls by grpc-go
    python scripts/bench.py sweep --members 3 --follower lease
    python scripts/bench.py sweep --baseline 5515ef75 JSON  # against that commit instead of Go
    python scripts/bench.py sweep --baseline 5515ef75 --only go-3.5.1,trioetcd  # against both

Left out are calls that change the cluster or its users, and those that work on the whole database:
compaction, defragmentation and snapshots.
"""

import argparse
import re
import statistics
import subprocess
import time
import urllib.request
from contextlib import ExitStack
from dataclasses import dataclass, replace
from itertools import groupby
from pathlib import Path

import grpc
from google.protobuf.json_format import MessageToJson
from google.protobuf.message import Message

from scripts.bench.clients import watches
from scripts.bench.servers import Server, add_server_options, compared, scratch_directory
from trioetcd.wire.grpc.framing import frame
from trioetcd.wire.pb import authpb, quotapb, v3electionpb, v3lockpb
from trioetcd.wire.pb import etcdserverpb as pb

CONNECTIONS = 10
TRIAL_CALLS = 300  # which tell how many calls fill the time
MAX_CONNECTIONS = 900  # below the usual limit of open files
WATCHES = 500  # on each connection
QUOTA_PREFIX = b"/tenant/"  # no row writes there
IDLE_SECONDS = 0.1  # in which an idle server uses less than a tenth of a core
LEASE, KEY, VALUE = 7, b"/app/key", b"v" * 100
USER, PASSWORD = "user", "password"
_FAILED = re.compile(r'^grpc_server_handled_total\{.*grpc_code="(?!OK"|Canceled").*\} (\S+)', re.M)


@dataclass(frozen=True)
class Row:
    name: str
    method: str  # such as "KV/Range"
    request: Message
    json_path: str = ""  # the row uses the gateway
    user: str = ""
    in_flight: int = 10  # on each connection
    messages: int = 1  # in each stream
    is_refused: bool = False  # every call fails
    connects: bool = False  # every call has a new connection
    has_quota: bool = False  # on QUOTA_PREFIX
    sibling: Row | None = None  # ours is measured with that row, too, in the same rounds

    @property
    def path(self) -> str:
        package = {"Lock": "v3lockpb", "Election": "v3electionpb", "Quotas": "quotapb"}
        return f"/{package.get(self.method.partition('/')[0], 'etcdserverpb')}.{self.method}"


def rows() -> list[Row]:
    """In the order of measurement: reads before the writes that grow the store, users last."""
    anonymous = [*_reads(), *_watches(), *_writes()]
    by_name = {row.name: row for row in anonymous}
    pages = {
        "get": "kv/range",
        "prefix of 20": "kv/range",
        "put": "kv/put",
        "txn: compare and put": "kv/txn",
        "lease: keep-alive, a stream each": "lease/keepalive",
        "lease: time to live": "lease/timetolive",
        "status": "maintenance/status",
    }
    as_json = [
        replace(by_name[name], name=f"JSON {name}", json_path=f"/v3/{page}", in_flight=1)
        for name, page in pages.items()
    ]
    with_users = ["get", "prefix of 20", "txn: 5 gets", "put", "txn: compare and put"]
    with_users += [name for name in by_name if name.startswith(("lease: keep", "lease: grant"))]
    with_users += ["get: serializable", "watch: open, one at a time"]
    with_quota = [
        replace(row, name=f"{row.name}, quota elsewhere", has_quota=True, sibling=row)
        for row in map(by_name.__getitem__, ("put", "txn: compare and put", "txn: 10 puts"))
    ]
    as_user = [
        replace(row, name=f"{row.name}, as a user", user=USER)
        for row in (*map(by_name.__getitem__, with_users), as_json[0])
    ]
    return [*anonymous, *with_quota, *as_json, *as_user, *_auth_calls()]


def _reads() -> list[Row]:
    def get(name: str, **options) -> Row:
        return Row(name, "KV/Range", pb.RangeRequest(key=KEY, **options))

    def prefix(name: str, folder: bytes = b"/app/20", **options) -> Row:
        request = pb.RangeRequest(key=folder + b"/", range_end=folder + b"0", **options)
        return Row(name, "KV/Range", request)

    gets = [pb.RequestOp(request_range={"key": b"/app/20/%04d" % at}) for at in range(5)]
    renewal = pb.LeaseKeepAliveRequest(ID=LEASE)
    time_to_live, members = "Lease/LeaseTimeToLive", "Cluster/MemberList"
    return [
        get("get"),
        replace(get("get: serializable", serializable=True), sibling=get("get")),
        get("get: at a revision", revision=2),
        get("get: count only", count_only=True),
        replace(get("get: on a new connection"), connects=True),
        prefix("prefix of 20"),
        replace(
            prefix("prefix of 20: serializable", serializable=True), sibling=prefix("prefix of 20")
        ),
        prefix("prefix of 20: keys only", keys_only=True),
        prefix("prefix of 20: first created", limit=1, sort_order="ASCEND", sort_target="CREATE"),
        prefix("prefix of 20: at a revision", revision=3),
        prefix("prefix of 100: limit 10", b"/app/100", limit=10),
        prefix("prefix of 100: count only", b"/app/100", count_only=True),
        Row("txn: 5 gets", "KV/Txn", pb.TxnRequest(success=gets)),
        Row("lease: keep-alive, a stream each", "Lease/LeaseKeepAlive", renewal),
        Row("lease: keep-alive, open stream", "Lease/LeaseKeepAlive", renewal, "", "", 1, 100),
        Row("lease: time to live", time_to_live, pb.LeaseTimeToLiveRequest(ID=LEASE)),
        Row("lease: keys", time_to_live, pb.LeaseTimeToLiveRequest(ID=LEASE, keys=True)),
        Row("lease: list", "Lease/LeaseLeases", pb.LeaseLeasesRequest()),
        Row("status", "Maintenance/Status", pb.StatusRequest()),
        Row("hash of keys", "Maintenance/HashKV", pb.HashKVRequest()),
        Row("member list", members, pb.MemberListRequest()),
        Row("member list: linearizable", members, pb.MemberListRequest(linearizable=True)),
        Row("election: leader", "Election/Leader", v3electionpb.LeaderRequest(name=b"/app/vote")),
    ]


def _watches() -> list[Row]:
    """Go's client waits for each watch before it creates the next one on the same stream."""

    def watch(name: str, in_flight: int = 1, per_stream: int = WATCHES, **options) -> Row:
        request = pb.WatchRequest(create_request={"key": b"/app/quiet/#/", **options})
        return Row(name, "Watch/Watch", request, in_flight=in_flight, messages=per_stream)

    prefix = b"/app/quiet/#0"
    return [
        watch("watch: open", in_flight=WATCHES),
        watch("watch: open, one at a time"),
        watch(
            "watch: open, prefixes, options", range_end=prefix, prev_kv=True, progress_notify=True
        ),
        watch("watch: open, past revision", start_revision=2),
        watch("watch: open, a stream each", in_flight=10, per_stream=1),
    ]


def _writes() -> list[Row]:
    def put(name: str, **options) -> Row:
        return Row(name, "KV/Put", pb.PutRequest(key=KEY, value=VALUE, **options))

    puts = [pb.RequestOp(request_put={"key": b"/app/%d" % at, "value": VALUE}) for at in range(10)]
    holds = pb.Compare(key=b"/app/absent", target="VERSION", version=0)
    missing = pb.LeaseRevokeRequest(ID=LEASE + 1)  # a lease can be revoked only once
    return [
        put("put"),
        put("put: previous value", prev_kv=True),
        put("put: with a lease", lease=LEASE),
        Row("delete: absent key", "KV/DeleteRange", pb.DeleteRangeRequest(key=b"/app/absent")),
        Row("txn: compare and put", "KV/Txn", pb.TxnRequest(compare=[holds], success=puts[:1])),
        Row("txn: 10 puts", "KV/Txn", pb.TxnRequest(success=puts)),
        Row("lock: already held", "Lock/Lock", v3lockpb.LockRequest(name=b"/lock", lease=LEASE)),
        Row("lock: release", "Lock/Unlock", v3lockpb.UnlockRequest(key=b"/lock/absent")),
        Row("alarm list", "Maintenance/Alarm", pb.AlarmRequest()),
        Row("lease: revoke, absent", "Lease/LeaseRevoke", missing, is_refused=True),
        Row("lease: grant", "Lease/LeaseGrant", pb.LeaseGrantRequest(TTL=36000)),
    ]


def _auth_calls() -> list[Row]:
    login = pb.AuthenticateRequest(name=USER, password=PASSWORD)
    return [
        Row("auth: status", "Auth/AuthStatus", pb.AuthStatusRequest(), user="root"),
        Row("auth: get a user", "Auth/UserGet", pb.AuthUserGetRequest(name=USER), user="root"),
        Row("auth: list roles", "Auth/RoleList", pb.AuthRoleListRequest(), user="root"),
        Row("auth: log in", "Auth/Authenticate", login, user=USER, in_flight=1),
    ]


# -- Preparing a server


def call(server: Server, method: str, request: Message) -> bytes:
    with grpc.insecure_channel(f"127.0.0.1:{server.port}") as channel:
        return channel.unary_unary(Row("", method, request).path)(request.SerializeToString())


def fill(server: Server) -> None:
    call(server, "KV/Put", pb.PutRequest(key=KEY, value=VALUE))
    for count in (20, 100):
        keys = (b"/app/%d/%04d" % (count, number) for number in range(count))
        puts = [pb.RequestOp(request_put={"key": key, "value": VALUE}) for key in keys]
        call(server, "KV/Txn", pb.TxnRequest(success=puts))
    call(server, "Lease/LeaseGrant", pb.LeaseGrantRequest(ID=LEASE, TTL=36000))
    call(server, "Election/Campaign", v3electionpb.CampaignRequest(name=b"/app/vote", lease=LEASE))


def enable_auth(server: Server) -> None:
    """USER may read and write the keys that the rows use."""
    for name in ("root", USER):
        call(server, "Auth/UserAdd", pb.AuthUserAddRequest(name=name, password=PASSWORD))
        call(server, "Auth/RoleAdd", pb.AuthRoleAddRequest(name=name))
        call(server, "Auth/UserGrantRole", pb.AuthUserGrantRoleRequest(user=name, role=name))
    keys = authpb.Permission(permType="READWRITE", key=b"/", range_end=b"0")
    grant = pb.AuthRoleGrantPermissionRequest(name=USER, perm=keys)
    call(server, "Auth/RoleGrantPermission", grant)
    call(server, "Auth/AuthEnable", pb.AuthEnableRequest())


def token_of(server: Server, user: str) -> str:
    login = pb.AuthenticateRequest(name=user, password=PASSWORD)
    return pb.AuthenticateResponse.FromString(call(server, "Auth/Authenticate", login)).token


def failed_calls(server: Server) -> float:
    """h2load does not look at a call's gRPC status."""
    with urllib.request.urlopen(f"http://127.0.0.1:{server.port}/metrics") as page:
        return sum(map(float, _FAILED.findall(page.read().decode())))


# -- Measuring

type Figures = tuple[float, tuple[float, float]]  # the rate per second, and `Cost.per_call`


def measure(server: Server, row: Row, options: argparse.Namespace) -> None:
    """Note calls per second, and the CPU time per call of all members."""
    token = token_of(server, row.user) if row.user else ""
    failed = failed_calls(server)
    has_quota = row.has_quota and not is_go(server)
    if has_quota:
        call(server, "Quotas/Set", quotapb.SetRequest(prefix=QUOTA_PREFIX, max_keys=1000))
    if row.method == "Watch/Watch":
        rate, (leader, follower) = open_watches(server, row, token)
    else:
        rate, (leader, follower) = repeat_calls(server, row, token, options)
    if has_quota:
        call(server, "Quotas/Remove", quotapb.RemoveRequest(prefix=QUOTA_PREFIX))
    server.note(row.name, rate)
    server.note(f"{row.name} CPU", leader + follower * (server.members - 1))
    # A watch's response is checked, and etcd counts its stream as failed when the client leaves.
    if row.method != "Watch/Watch" and (failed_calls(server) > failed) != row.is_refused:
        raise SystemExit(f"{server.name}: {row.name}: calls had an unexpected status")


def repeat_calls(server: Server, row: Row, token: str, options: argparse.Namespace) -> Figures:
    at_least = CONNECTIONS * row.in_flight
    is_slow = row.method == "Auth/Authenticate" or row.messages > 1
    rate = load(server, row, token, at_least if is_slow else TRIAL_CALLS, options.generator)
    for share in (0.25, 1.0):  # the first warms up, and gives a better estimate of the rate
        calls = max(at_least, int(rate * options.seconds * share))
        calls = min(calls, MAX_CONNECTIONS) if row.connects else calls
        cost = server.cost()
        rate = load(server, row, token, calls, options.generator)
    return rate * row.messages, cost.per_call(calls * row.messages)


def load(server: Server, row: Row, token: str, calls: int, generator: str) -> float:
    """Make calls, and return their rate per second."""
    body = server.home / "body"
    if row.json_path:
        body.write_text(MessageToJson(row.request, preserving_proto_field_name=True, indent=None))
        arguments = ["--h1", *([f"--header=authorization: {token}"] if token else [])]
    else:
        body.write_bytes(frame(row.request.SerializeToString()) * row.messages)
        arguments = ["--header=content-type: application/grpc", "--header=te: trailers"]
        arguments += [f"--header=token: {token}"] if token else []
    needs_h2load = row.json_path or row.messages > 1 or row.connects or row.is_refused
    command = ["h2load" if needs_h2load else generator, *arguments, f"--requests={calls}"]
    command += [f"--clients={calls if row.connects else CONNECTIONS}", f"--data={body}"]
    command += [f"--max-concurrent-streams={row.in_flight}"]
    command += [f"http://127.0.0.1:{server.port}{row.json_path or row.path}"]
    output = subprocess.run(command, capture_output=True, check=True, text=True).stdout
    rate = re.search(r"([\d.]+) req/s", output)
    if rate is None or f" {calls} succeeded, 0 failed, 0 errored" not in output:
        raise SystemExit(f"{server.name}: {row.name}: {command[0]} failed:\n{output}")
    return float(rate[1])


def open_watches(server: Server, row: Row, token: str) -> Figures:
    assert isinstance(row.request, pb.WatchRequest)
    count = CONNECTIONS * WATCHES
    requests = [watches.numbered(row.request, number) for number in range(count)]
    clients = [
        watches.Client(server.port, requests[first::CONNECTIONS], row.messages, token)
        for first in range(CONNECTIONS)
    ]
    cost = server.cost()
    figures = count / watches.create_watches(clients, row.in_flight), cost.per_call(count)
    for client in clients:
        client.socket.close()
    while True:  # removing the watches must not slow the next measurement
        cost = server.cost()
        time.sleep(IDLE_SECONDS)
        if max(cost.per_call(1)) < 1e6 * IDLE_SECONDS / 10:
            return figures


def report(row: Row, servers: list[Server]) -> float | None:
    """Print a row, with the median of the rounds' ratios to the fastest Go server and the baseline.

    Returns the last of these ratios, if there is one.
    """
    name = row.name

    def median(server: Server, figure: str = name) -> float:
        return statistics.median(server.figures[figure])

    line = f"{name:<44}" + "".join(
        f"{median(server):>10,.0f}{median(server, f'{name} CPU'):>8,.0f}" for server in servers
    )
    *others, ours = servers
    ratio = None
    for _, group in groupby(others, is_go):
        rounds = zip(ours.figures[name], max(group, key=median).figures[name], strict=True)
        ratio = statistics.median(own / other for own, other in rounds)
        line += f"{ratio:>8.2f}"
    if row.sibling:
        rounds = zip(ours.figures[name], ours.figures[f"{name} sibling"], strict=True)
        share = statistics.median(own / other for own, other in rounds)
        line += f'{share:>8.2f} of our "{row.sibling.name}"'
    print(line, flush=True)
    return ratio


def is_go(server: Server) -> bool:
    return server.name.startswith("go-")


def summary(ratios: dict[str, float]) -> str:
    lowest = min(ratios, key=ratios.__getitem__)
    mean = statistics.geometric_mean(ratios.values())
    return f"lowest ratio {ratios[lowest]:.2f} ({lowest}); geometric mean {mean:.2f}"


def main(arguments: list[str]) -> None:
    options = parse_arguments(arguments)
    chosen = [row for row in rows() if any(word in row.name for word in options.words or [""])]
    if not chosen:
        raise SystemExit("no row has such a name")
    with ExitStack() as stack:
        scratch = Path(stack.enter_context(scratch_directory(options.directory)))
        servers = []
        for name, command in compared(options, scratch).items():
            (scratch / name).mkdir()
            server = Server(name, command, scratch / name, options.members)
            server.is_asked_at_follower = options.follower
            stack.callback(server.stop)
            server.start()
            fill(server)
            servers.append(server)
        names = "".join(f"{server.name:>18}" for server in servers)
        names += "".join("   to Go" if go else " to base" for go, _ in groupby(servers[:-1], is_go))
        print(f"{'calls/s, and CPU µs per call':<44}{names}")
        ratios, has_users = {}, False
        for row in chosen:
            if row.user and not has_users:
                has_users = True
                for server in servers:
                    enable_auth(server)
            for server in servers * options.rounds:
                measure(server, row, options)
                if row.sibling and server is servers[-1]:
                    sibling = replace(row.sibling, name=f"{row.name} sibling", user=row.user)
                    measure(server, sibling, options)
            if (ratio := report(row, servers)) is not None:
                ratios[row.name] = ratio
    if ratios:
        print(summary(ratios))


def parse_arguments(arguments: list[str]) -> argparse.Namespace:
    parser = argparse.ArgumentParser("bench.py sweep", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("words", nargs="*", help="measure the rows whose names contain one")
    parser.add_argument("--rounds", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3.0, help="per row, server and round")
    parser.add_argument("--quick", action="store_true", help="one round of 0.6 seconds")
    parser.add_argument("--members", type=int, default=1, help="of each server")
    parser.add_argument("--follower", action="store_true", help="call one, not the leader")
    parser.add_argument("--generator", default="h2load", help="what sends calls, e.g. grpcload")
    add_server_options(parser)
    options = parser.parse_args(arguments)
    if options.quick:
        options.rounds, options.seconds = 1, 0.6
    return options
