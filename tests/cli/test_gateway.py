"""The gateway spreads connections over the members, and avoids those that fail."""

import ssl
import subprocess
import sys
from collections import Counter
from contextlib import suppress
from functools import partial

import pytest
import trio
import trio.testing

from tests.free_port import free_port
from tests.interop.etcd_programs import program
from tests.interop.processes import running
from tests.wire.ca_files import Authority
from trioetcd.cli.main import main
from trioetcd.cli.pflag import parse_flags
from trioetcd.cli.proxies import gateway as command
from trioetcd.cli.proxies import startup
from trioetcd.cli.proxies.tcp_proxy import Proxy, Remote
from trioetcd.wire.errors import BadURL
from trioetcd.wire.net.dns import ServiceTarget
from trioetcd.wire.net.network import Address, NetworkError, RealNetwork
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.settings import TLSSettings

RETRY = 60.0


class Members:
    """A network of members that wait for the end of a request, and respond with their port."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self.down: set[int] = set()
        self.frozen: set[int] = set()
        self._nursery = nursery

    async def connect(self, address: Address) -> trio.abc.Stream:
        if address.port in self.down:
            raise NetworkError(None, "connection refused")
        if address.port in self.frozen:
            await trio.sleep_forever()
        near, far = trio.testing.memory_stream_pair()
        self._nursery.start_soon(self._respond, far, address.port)
        return near

    async def _respond(self, stream: trio.abc.Stream, port: int) -> None:
        async with stream:
            request = b"".join([data async for data in stream])
            await stream.send_all(request + b"%d" % port)

    async def reached(self, proxy: Proxy, count: int) -> dict[int, int]:
        """How many of `count` clients each member has served; 0 counts those without a response."""
        found: Counter[int] = Counter()
        for _ in range(count):
            client, accepted = trio.testing.memory_stream_pair()
            await client.send_all(b"port ")
            await client.send_eof()
            await proxy.serve(accepted)
            found[int((await client.receive_some() or b"port 0").removeprefix(b"port "))] += 1
        return dict(found)


def proxy_of(members: Members, *remotes: tuple[int, int]) -> Proxy:
    """Members on ports 1, 2, …, with these priorities and weights."""
    listed = [Remote(Address("m", port), *one) for port, one in enumerate(remotes, 1)]
    return Proxy(listed, RETRY, members, NullLog())


async def test_members_take_turns_by_priority_and_weight(nursery):
    members = Members(nursery)
    proxy = proxy_of(members, (0, 1), (0, 3), (5, 0))
    assert await members.reached(proxy, 8) == {1: 2, 2: 6}
    members.down = {1, 2}
    assert await members.reached(proxy, 2) == {3: 2}


@pytest.mark.parametrize("fault", ["down", "frozen"])
async def test_a_failed_member_is_avoided_for_the_retry_delay(fault, nursery, autojump_clock):
    members = Members(nursery)
    proxy = proxy_of(members, (0, 0), (0, 0))
    getattr(members, fault).add(1)
    assert await members.reached(proxy, 2) == {2: 2}
    getattr(members, fault).clear()
    assert await members.reached(proxy, 20) == {2: 20}
    await trio.sleep(RETRY)
    assert await members.reached(proxy, 5) == {1: 3, 2: 2}


async def test_clients_are_served_as_soon_as_a_stopped_cluster_is_back(nursery):
    members = Members(nursery)
    proxy = proxy_of(members, (0, 0), (0, 0))
    members.down = {1, 2}
    assert await members.reached(proxy, 1) == {0: 1}
    members.down = {1}
    assert await members.reached(proxy, 1) == {2: 1}


@pytest.mark.slow
async def test_discovered_members_need_a_certificate_for_the_domain(tmp_path, monkeypatch, nursery):
    authority, found = Authority(tmp_path), {"http://127.0.0.1:1": ServiceTarget("127.0.0.1", 1)}
    for host in ("other.test", "etcd.test"):
        pair = authority.issue(host, hosts=(host,))
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(pair.cert_file, pair.key_file)
        serve = partial(trio.serve_ssl_over_tcp, _handshake, 0, context, host="127.0.0.1")
        [listener] = await nursery.start(serve)
        port = listener.transport_listener.socket.getsockname()[1]
        found[f"https://127.0.0.1:{port}"] = ServiceTarget("127.0.0.1", port, 7, 9)

    async def discover(domain: str, suffix: str):
        return found

    async def members(flag: str) -> list[Remote]:
        parsed = parse_flags(command.FLAGS, ["--discovery-srv=etcd.test", flag])
        tls = TLSSettings(trusted_ca_file=parsed.text("trusted-ca-file"))
        return await startup.find_members(parsed, RealNetwork(), NullLog(), tls)

    monkeypatch.setattr(startup, "discover", discover)
    trusted = Remote(Address("127.0.0.1", port, secure=True), 7, 9)
    assert await members(f"--trusted-ca-file={authority.ca_file}") == [trusted]
    assert len(await members("--insecure-discovery")) == 3


async def _handshake(stream: trio.SSLStream) -> None:
    with suppress(trio.BrokenResourceError):
        await stream.receive_some()


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
def test_the_gateway_does_not_forward_to_itself(host: str, capsys):
    port = free_port()
    line = f"gateway start --listen-addr={host}:{port} --endpoints=http://localhost:{port}"
    assert main(line.split()) == 1
    assert "should not resolve to the gateway listen addr" in capsys.readouterr().err


@pytest.mark.realtime
def test_etcdctl_writes_through_a_gateway_process(tmp_path):
    address = f"127.0.0.1:{free_port()}"
    with running("etcd-3.5.1", tmp_path) as server:
        flags = [f"--endpoints=127.0.0.1:1,http://{server.address}", f"--listen-addr={address}"]
        line = [sys.executable, "-m", "trioetcd", "gateway", *flags, "start"]
        with subprocess.Popen(line, stderr=subprocess.PIPE, text=True) as process:
            try:
                assert "ready to proxy client requests" in process.stderr.readline()
                put = [program("3.5", "etcdctl"), f"--endpoints={address}", "put", "a", "1"]
                assert subprocess.check_output(put, text=True) == "OK\n"
            finally:
                process.terminate()
        assert process.returncode == 0
        assert server.etcdctl("get", "a").stdout == "a\n1\n"


@pytest.mark.parametrize(
    "url", ["root:secret@host", "http://root:secret@host:port", "ftp://a:secret@h:1"]
)
def test_the_error_for_a_malformed_endpoint_hides_its_password(url):
    with pytest.raises(BadURL) as refused:
        startup.address_of(url)
    assert "secret" not in str(refused.value)
