"""The gRPC proxy as a process: with Go's etcdctl, and in front of trioetcd and of Go's etcd."""

import random
import re
import shutil
import subprocess
import sys
from contextlib import closing, suppress
from http.client import HTTPConnection
from pathlib import Path

import pytest
import trio

from tests.free_port import free_port
from tests.grpc_proxy.simulation import revisions
from tests.grpc_proxy.world import Caller
from tests.interop.differential.people import People
from tests.interop.differential.run import REFERENCES, Differential, proxy_of, servers
from tests.interop.etcd_programs import EtcdFailed
from tests.interop.processes import KINDS, Server, running
from tests.interop.proxy_process import running_proxy
from tests.interop.trio_of_servers import NAMES, Trio, started, until_one_leads
from tests.wire.ca_files import Authority
from trioetcd.client.opening import open_client
from trioetcd.wire.errors import NoAnswer
from trioetcd.wire.grpc.client.channel import open_channel
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.pb import etcdserverpb as pb

BOTH = pytest.mark.parametrize("kind", [KINDS[0], KINDS[-1]])
WATCHERS = "etcd_debugging_mvcc_watcher_total"


def page(address: str, path: str) -> str:
    with closing(HTTPConnection(address, timeout=30)) as connection:
        connection.request("GET", path)
        return connection.getresponse().read().decode()


def metric(address: str, name: str, path: str = "/metrics") -> float:
    return float(re.findall(rf"^{name} (.*)", page(address, path), re.MULTILINE)[0])


@pytest.mark.parametrize("traffic", [Differential, People])
def test_random_traffic_through_the_proxy_gets_etcds_responses(traffic, tmp_path: Path):
    with (
        servers(tmp_path, REFERENCES[-1]) as addresses,
        proxy_of(tmp_path, addresses) as proxy,
        closing(traffic(addresses, 1, proxy)) as run,
    ):
        report = run.run(500)
    assert not report.mismatches, report


@BOTH
def test_etcdctl_works_with_users_and_tls_and_gains_no_certificates_rights(kind, tmp_path: Path):
    authority, port, metrics = Authority(tmp_path), free_port(), f"127.0.0.1:{free_port()}"
    root, nameless = authority.issue("root", common_name="root"), authority.issue("nameless")
    serving = [f"--cert-file={root.cert_file}", f"--key-file={root.key_file}"]
    serving.append(f"--trusted-ca-file={authority.ca_file}")
    urls = [f"--{what}-client-urls=https://127.0.0.1:{port}" for what in ("listen", "advertise")]

    def showing(pair) -> list[str]:
        return [
            f"--cacert={authority.ca_file}",
            f"--cert={pair.cert_file}",
            f"--key={pair.key_file}",
        ]

    def ctl(line: str) -> str:
        words = [*showing(root), "--command-timeout=30s", "--dial-timeout=30s", *line.split()]
        done = proxy.etcdctl(*words, version="3.5", check=False)
        return done.stderr if done.returncode else done.stdout

    flags = [f"--endpoints=127.0.0.1:{port}", f"--metrics-addr=http://{metrics}", *serving]
    with (
        running(kind, tmp_path / "member", [*urls, *serving, "--client-cert-auth"]) as member,
        running_proxy(tmp_path, *flags, *showing(nameless), "--namespace=ns/") as proxy,
    ):
        for line in (
            *("user add root:r", "user grant-role root root", "user add app:a", "role add app"),
            *("role grant-permission app --prefix readwrite ns/a", "user grant-role app app"),
            *("put secret s", "auth enable", "--user=app:a put a 1"),
            f"--user=root:r snapshot save {tmp_path}/snapshot",
        ):
            assert "Error" not in ctl(line)
        assert ctl("--user=app:a get a") == "a\n1\n"
        assert ctl("--user=app:a lock a-lock echo held") == "held\n"
        assert ctl("--user=root:r get secret --consistency=s") == "secret\ns\n"
        assert "permission denied" in ctl("--user=app:a get secret --consistency=s")
        assert "permission denied" in ctl("--user=app:a watch secret")
        assert proxy.address in ctl("member list")
        assert '"health":"true"' in page(metrics, "/proxy/health")
        assert metric(metrics, "etcd_server_has_leader") == 1
        # The proxy does not load a certificate with a common name for its next connection.
        shutil.copy(root.cert_file, nameless.cert_file)
        shutil.copy(root.key_file, nameless.key_file)
        member.restart()
        assert re.search("user name is empty|permission denied", ctl("get secret"))
        assert proxy.stop() == 0
        with pytest.raises(EtcdFailed, match=r"cert has non empty Common Name \(root\)"):
            proxy.start()


@BOTH
def test_1000_watchers_cost_one_and_miss_nothing_when_the_leader_is_killed(kind, tmp_path: Path):
    cluster = Trio(tmp_path, kind=kind)
    with started([cluster.member(name) for name in NAMES]) as members:
        leader = until_one_leads(members)
        others = [member for member in members if member is not leader]
        flags = f"--endpoints={leader.address}", "--endpoints-auto-sync-interval=100ms"
        with running_proxy(tmp_path, *flags) as proxy:
            trio.run(watch_through_failover, proxy, leader, others)


async def watch_through_failover(proxy: Server, leader: Server, others: list[Server]) -> None:
    address = Address("127.0.0.1", proxy.client_port)
    async with (
        open_channel(RealNetwork(), address, random.Random(0)) as channel,
        open_client(*(member.address for member in others)) as direct,
    ):
        caller = Caller(channel, ())
        streams = [(await caller.watch(key=b"a"))[0] for _ in range(1000)]
        assert metric(proxy.address, WATCHERS) == 1
        for number in range(20):
            if number == 10:
                leader.kill()
            with suppress(NoAnswer):
                await direct.put("a", "1")
        last = (await caller.call("KV.Put", key=b"a")).header.revision
        for stream in streams:
            assert await revisions(stream, last - 1, 30) == list(range(2, last + 1))
        assert sum(metric(member.address, WATCHERS) for member in others) == 1
        name = "etcd_grpc_proxy_watchers_coalescing_total"
        assert metric(proxy.address, name, "/proxy/metrics") == 999


@pytest.mark.parametrize("kind", KINDS)
async def test_watches_from_the_past_get_their_history_from_every_release(kind, tmp_path: Path):
    """Old releases respond to a progress request before they have sent the history."""
    with running(kind, tmp_path) as member:
        for line in ("user add root:r", "user grant-role root root", "auth enable"):
            member.etcdctl(*line.split())
        with running_proxy(tmp_path, f"--endpoints={member.address}") as proxy:
            address = Address("127.0.0.1", proxy.client_port)
            async with open_channel(RealNetwork(), address, random.Random(0)) as channel:
                login = await Caller(channel, ()).call(
                    "Auth.Authenticate", name="root", password="r"
                )
                caller = Caller(channel, ((b"token", login.token.encode()),))
                for _ in range(10):  # Go's etcd sends all in one message, which the proxy splits
                    await caller.call("KV.Put", key=b"a", value=bytes(700_000))
                for start in (2, 9, 10, 11):
                    stream, _ = await caller.watch(key=b"a", start_revision=start)
                    await stream.send(pb.WatchRequest(progress_request={}).SerializeToString())
                    assert await revisions(stream, 12 - start, 30) == list(range(start, 12))


@pytest.mark.parametrize(
    ("kind", "flags"), [*((kind, []) for kind in KINDS), (KINDS[0], ["--advertise-client-url="])]
)
def test_doctor_says_that_an_endpoint_is_a_proxy(kind, flags, tmp_path: Path):
    def doctor(*servers: Server) -> str:
        endpoints = ",".join(one.address for one in servers)
        command = [sys.executable, "-m", "trioetcd", "ctl", f"--endpoints={endpoints}", "doctor"]
        return subprocess.run(command, capture_output=True, text=True, check=False).stdout

    with (
        running(kind, tmp_path) as member,
        running_proxy(tmp_path, f"--endpoints={member.address}", *flags, kind=kind) as proxy,
    ):
        alone, both = doctor(proxy), doctor(proxy, member)
    assert f"{'advice' if flags else 'warning'}: {proxy.address} is a gRPC proxy" in alone
    assert ("members answer" in alone) == bool(flags)
    assert f"advice: {proxy.address} is a gRPC proxy" in both
    assert "1 of 1 members answer" in both
    assert "remove" not in alone + both
