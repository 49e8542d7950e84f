"""Clients connect through the proxy that the environment names, as etcdctl does."""

import base64
import traceback
from contextlib import asynccontextmanager, suppress

import pytest
import trio

from tests.cli.ctl.terminal import Terminal
from tests.seams import open_client
from trioetcd import NoAnswer, blocking, open_node
from trioetcd.wire.errors import BadURL
from trioetcd.wire.http1.client import MAX_HEAD_BYTES
from trioetcd.wire.http1.proxy import NO_PROXY_VARIABLES, PROXY_VARIABLES, with_proxy
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import Address, NetworkError, parse_url

ENDPOINT = "http://etcd.invalid:2379"  # only the test's proxy knows this name
SERVER, PROXY = Address("etcd.example.org", 2379), Address("proxy", 3128)
OK = b"HTTP/1.1 200 Connection established\r\n\r\n"


class Dialed(Exception):
    pass


class Recorder(MemoryNetwork):
    async def connect(self, address: Address):
        raise Dialed(address)


async def first_hop(address: Address, **environ: str) -> Address:
    with pytest.raises(Dialed) as dialed:
        await with_proxy(Recorder(), environ).connect(address)
    return dialed.value.args[0]


@pytest.mark.parametrize(
    ("environ", "hop"),
    [
        ({}, SERVER),
        ({"HTTPS_PROXY": "http://proxy:3128"}, PROXY),
        ({"HTTPS_PROXY": " HTTP://proxy:3128/ "}, PROXY),
        ({"HTTPS_PROXY": "https://proxy:3128"}, PROXY),
        ({"HTTPS_PROXY": "http://proxy"}, Address("proxy", 80)),
        ({"HTTPS_PROXY": "[fd00::1]:3128"}, Address("fd00::1", 3128)),
        ({"HTTPS_PROXY": "", "https_proxy": "proxy:3128"}, PROXY),
        ({"HTTPS_PROXY": "proxy:3128", "https_proxy": "other:1"}, PROXY),
        ({"grpc_proxy": "proxy:3128", "HTTPS_PROXY": "other:1"}, PROXY),
        ({"HTTP_PROXY": "proxy:3128", "http_proxy": "proxy:3128"}, SERVER),
        ({"HTTPS_PROXY": "proxy:3128", "no_proxy": "example.org"}, SERVER),
        ({"HTTPS_PROXY": "proxy:3128", "no_grpc_proxy": "example.org"}, SERVER),
        ({"HTTPS_PROXY": "socks5://proxy:1", "NO_PROXY": "*"}, SERVER),
    ],
)
async def test_the_variables_are_those_of_go_and_grpcio(environ: dict[str, str], hop: Address):
    assert await first_hop(SERVER, **environ) == hop


@pytest.mark.parametrize(
    ("url", "no_proxy", "is_direct"),
    [
        ("http://localhost:1", "", True),
        ("http://127.8.0.1:1", "", True),
        ("http://[::1]:1", "", True),
        ("http://[::ffff:127.0.0.1]:1", "", True),
        ("unix://socket", "", True),
        ("https://a.example.org:1", "", False),
        ("http://a.example.org:1", "other, EXAMPLE.org ,", True),
        ("http://example.org:1", "example.org", True),
        ("http://badexample.org:1", "example.org", False),
        ("http://example.org:1", ".example.org", False),
        ("http://a.example.org:1", ".example.org", True),
        ("http://a.example.org:1", "*.example.org", True),
        ("http://example.org:1", "example.org:1", True),
        ("http://example.org:1", "example.org:2", False),
        ("http://example.org:1", "a,*", True),
        ("http://example.org:1", ":1,/,[,10.0.0.0/8,.", False),
        ("http://10.1.2.3:1", "10.1.2.3", True),
        ("http://10.1.2.3:1", "10.1.2.3:2,1.2.3", False),
        ("http://10.1.2.3:1", "10.9.9.9/8", True),
        ("http://10.1.2.3:1", "10.2.0.0/16,fd00::/8", False),
        ("http://[fd00::1]:1", "fd00:0::1", True),
        ("http://[fd00::1]:1", "[fd00::1]:1", True),
        ("http://[fd00::1]:1", "fd00::/8", True),
    ],
)
async def test_which_servers_are_reached_directly(url: str, no_proxy: str, is_direct: bool):
    address = parse_url(url)
    hop = await first_hop(address, HTTPS_PROXY="proxy:3128", NO_PROXY=no_proxy)
    assert hop == (address if is_direct else PROXY)


@pytest.mark.parametrize(
    "value",
    ["socks5://a:secret@p:1", "http://a:secret@p:x", "http://", "https://a:secret@p:1"]
    + [f"http://a:1{mark}secret@p:1" for mark in "/?#"],
)
async def test_an_unusable_proxy_is_named_without_its_password(value: str):
    with pytest.raises(NetworkError, match="HTTPS_PROXY") as failure:
        await with_proxy(Recorder(), {"HTTPS_PROXY": value}).connect(SERVER)
    assert "secret" not in str(failure.value)


@asynccontextmanager
async def tunnel(response: bytes):
    """Yield a network with a proxy that sends this response, and the requests that it got."""
    network, requests = MemoryNetwork(), []
    [listener] = await network.listen(PROXY)

    async def respond() -> None:
        async with await listener.accept() as stream:
            requests.append(await stream.receive_some())
            with suppress(trio.BrokenResourceError):
                await stream.send_all(response)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(respond)
        yield with_proxy(network, {"HTTPS_PROXY": "http://ann:p%40ss@proxy:3128"}), requests


@pytest.mark.parametrize(
    "head",
    [
        OK,
        b"HTTP/1.0 200\n\n",
        b"HTTP/1.1 200 OK\r\nContent-Length: 3\r\n\r\n",
        b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\nConnection: close\r\n\r\n",
        b"HTTP/1.1 100 Continue\r\n\r\n" + OK,
    ],
)
async def test_the_proxy_gets_credentials_and_the_servers_first_bytes_are_kept(head: bytes):
    async with tunnel(head + b"early") as (network, requests):
        stream = await network.connect(SERVER)
        assert await stream.receive_some() == b"early"
    assert requests[0].startswith(b"CONNECT etcd.example.org:2379 HTTP/1.1\r\n")
    assert b"Proxy-Authorization: Basic %b\r\n" % base64.b64encode(b"ann:p@ss") in requests[0]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("response", "words"),
    [
        (b"HTTP/1.1 407 Proxy Authentication Required\r\n\r\n", "407 Proxy Authentication"),
        (b"HTTP/1.0 403 No\x1b[2J\n\n", "403 No"),
        (b"", "closed the connection"),
        (b"SSH-2.0\r\n\r\n", "SSH-2.0"),
        (b"x" * (MAX_HEAD_BYTES + 1), "too long"),
    ],
    ids=range(5),
)
async def test_a_refusal_names_the_proxy_and_the_way_around_it(response: bytes, words: str):
    async with tunnel(response) as (network, _):
        with pytest.raises(NetworkError, match=words) as failure:
            await network.connect(SERVER)
    assert all(word in str(failure.value) for word in ("proxy:3128", "HTTPS_PROXY", "NO_PROXY"))
    assert str(failure.value).isprintable()


@asynccontextmanager
async def hanging_proxy(response: bytes | None):
    """Yield a network whose proxy is silent after this response; None: it never accepts."""

    class Unanswering(MemoryNetwork):
        async def connect(self, address: Address):
            await trio.sleep_forever()

    async def hang(stream: trio.abc.Stream) -> None:
        with suppress(trio.BrokenResourceError):
            await stream.send_all(response)
        await trio.sleep_forever()

    network = Unanswering() if response is None else MemoryNetwork()
    async with trio.open_nursery() as nursery:
        await nursery.start(trio.serve_listeners, hang, await network.listen(PROXY))
        yield with_proxy(network, {"HTTPS_PROXY": "ann:secret@proxy:3128"})
        nursery.cancel_scope.cancel()


def names_the_proxy(text: str) -> bool:
    words = "proxy:3128", "HTTPS_PROXY", "add etcd.invalid to NO_PROXY"
    return all(word in text for word in words) and "secret" not in text


HANGS = pytest.mark.parametrize("response", [None, b"", OK[:10], OK], ids=range(4))


@HANGS
@pytest.mark.parametrize("limit", [None, 1])
async def test_the_client_names_a_proxy_that_hangs(autojump_clock, response, limit):
    async with (
        hanging_proxy(response) as network,
        open_client(ENDPOINT, network=network, timeout=limit) as client,
    ):

        async def read_snapshot(_: str) -> None:
            async with client.maintenance.snapshot() as chunks:
                await anext(chunks)

        for call in (client.get, client.delete, read_snapshot):
            with pytest.raises(NoAnswer) as failure:
                await call("a")
            said = "".join(traceback.format_exception_only(failure.value))
            assert names_the_proxy(said)
            assert said.count("NO_PROXY") == 1


@pytest.mark.quick(2)
@HANGS
@pytest.mark.parametrize("command", ["get a", "endpoint health", "doctor", "actors"])
async def test_ctl_names_a_proxy_that_hangs(autojump_clock, response, command: str):
    async with hanging_proxy(response) as network:
        printed = await Terminal(network).run("--endpoints", ENDPOINT, *command.split())
    assert printed.status
    assert names_the_proxy(" ".join((printed.out + printed.err).split()))


async def test_an_unusable_proxy_is_reported_at_once(autojump_clock, monkeypatch):
    for name in PROXY_VARIABLES + NO_PROXY_VARIABLES:
        monkeypatch.delenv(name, raising=False)
    monkeypatch.setenv("HTTPS_PROXY", "socks5://proxy:1")
    with pytest.raises(BadURL, match="HTTPS_PROXY cannot be used"):
        async with open_client(ENDPOINT):
            pass
    with pytest.raises(BadURL, match="HTTPS_PROXY cannot be used"):
        blocking.open_client(ENDPOINT)
    for command in ("get a", "watch a", "endpoint status", "doctor", "actors"):
        printed = await Terminal(None).run("--endpoints", ENDPOINT, *command.split())
        assert printed.status
        assert "HTTPS_PROXY cannot be used" in printed.out + printed.err
    assert trio.current_time() == 0
    async with open_client(ENDPOINT, "http://127.0.0.1:1"):  # one endpoint needs no proxy
        pass


@pytest.mark.slow
async def test_the_client_and_ctl_use_the_proxy(monkeypatch: pytest.MonkeyPatch):
    async def copy(source: trio.SocketStream, sink: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError, OSError):
            async for data in source:
                await sink.send_all(data)
            await sink.send_eof()

    async def forward(client: trio.SocketStream) -> None:
        assert (await client.receive_some()).startswith(b"CONNECT etcd.invalid:2379 ")
        server = await trio.open_tcp_stream("127.0.0.1", parse_url(node.client_urls[0]).port)
        async with server, trio.open_nursery() as copying:
            await client.send_all(OK)
            copying.start_soon(copy, client, server)
            copying.start_soon(copy, server, client)

    async with open_node(listen=["http://127.0.0.1:0"]) as node, trio.open_nursery() as nursery:
        listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
        await nursery.start(trio.serve_listeners, forward, listeners)
        for name in PROXY_VARIABLES + NO_PROXY_VARIABLES:
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("HTTPS_PROXY", f"127.0.0.1:{listeners[0].socket.getsockname()[1]}")
        async with open_client(ENDPOINT) as client:
            await client.put("a", "1")
        assert (await Terminal(None).run("--endpoints", ENDPOINT, "get", "a")).out == "a\n1\n"
        assert "raft" in (await Terminal(None).run("--endpoints", ENDPOINT, "actors")).out
        nursery.cancel_scope.cancel()
