"""A node and its client in one program."""

import subprocess
import sys

import pytest
import trio

from tests.seams import open_client, open_node
from trioetcd import NodeSettings
from trioetcd.client import LeaseLost
from trioetcd.server.node.embedded_node import open_node_client, serve_clients
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import NetworkError, parse_url
from trioetcd.wire.pb import v3lockpb


async def test_a_client_needs_no_socket():
    async with open_node(NodeSettings()) as node, open_node_client(node) as client:
        await client.put("a", "1")
        assert (await client.get("a")).text == "1"


@pytest.mark.slow
async def test_a_node_serves_on_a_unix_socket(tmp_path):
    url = f"unix://{tmp_path}/node.sock"
    async with (
        open_node(NodeSettings()) as node,
        serve_clients(node, url, "http://127.0.0.1:0") as urls,
        open_client(*urls, url.replace("://", ":")) as client,  # Go's clients take this, too
    ):
        for number in range(4):
            await client.put("a", str(number))
        assert (await client.get("a")).version == 4


async def test_an_endpoint_may_be_a_host_and_a_port():
    async with open_node(listen=["http://127.0.0.1:0"]) as node:
        [url] = node.client_urls
        for endpoint in (url.removeprefix("http://"), f"{url}/"):
            async with open_client(endpoint) as client:
                await client.put("a", "1")
                assert (await client.maintenance.status(endpoint)).is_leader


@pytest.mark.parametrize("kind", [list, tuple])
async def test_urls_may_be_given_as_a_list(kind):
    async with open_node(listen=["http://127.0.0.1:0"] * 2) as node:
        async with open_client(kind(node.client_urls)) as client:
            for url in node.client_urls:
                assert (await client.maintenance.status(url)).is_leader
        with pytest.raises(ValueError, match="at least one URL"):
            async with open_client(kind()):
                pass


@pytest.mark.slow
async def test_an_hour_of_a_lease_takes_no_time(autojump_clock):
    async with open_node(NodeSettings()) as node, open_node_client(node) as client:
        lease_id, _ = await client.grant_lease(3600)
        await client.put("a", "1", lease_id=lease_id)
        await trio.sleep(3590)
        assert await client.get("a") is not None
        await trio.sleep(20)
        assert await client.get("a") is None


@pytest.mark.slow
async def test_a_call_in_a_leases_block_may_take_longer_than_the_lease(autojump_clock):
    """The server is not told of a time that the next keep-alive moves on."""
    async with open_node() as node, node.client() as client, trio.open_nursery() as nursery:

        async def hold(task_status) -> None:
            async with client.lock("taken"):
                task_status.started()
                await trio.sleep(100)

        await nursery.start(lambda task_status: hold(task_status))
        async with client.lease(ttl=5) as lease:
            request = v3lockpb.LockRequest(name=b"taken", lease=lease.id)
            answer = await client.call(
                "/v3lockpb.Lock/Lock", request, v3lockpb.LockResponse, is_write=True
            )
        assert answer.key.startswith(b"taken/")


async def test_a_block_ends_before_its_lease_when_the_server_is_gone(autojump_clock):
    async with open_node(NodeSettings()) as node, trio.open_nursery() as nursery:
        serving = trio.CancelScope()
        ready: list = []
        opened = trio.Event()

        async def serve():
            with serving:
                async with open_node_client(node) as client:
                    ready.append(client)
                    opened.set()
                    await trio.sleep_forever()

        nursery.start_soon(serve)
        await opened.wait()
        client = ready[0]
        began = trio.current_time()

        async def work():
            async with client.lease(ttl=10):
                for channel in client._endpoints.channels:
                    channel.close()  # from now on no keep-alive gets through
                try:
                    await trio.sleep_forever()
                finally:
                    ended = trio.current_time()
                    assert 8 <= ended - began < 10

        with pytest.raises(LeaseLost):
            await work()
        serving.cancel()


async def test_what_the_block_raises_is_in_no_group():
    with pytest.raises(NetworkError):
        async with open_client("http://127.0.0.1:1"):
            raise NetworkError(None, "x")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("names", "absent"),
    [
        (["__all__"], ["trio", "google.protobuf", "wire", "actors"]),
        (
            ["open_client", "EtcdError", "STM", "TLSSettings"],
            ["actors", "cryptography", "lmdb", "jwt", "bcrypt", "yaml", "dns", "h11", "rich"],
        ),
        (["open_node", "NodeSettings"], ["trioetcd.client", "cryptography", "jwt", "yaml", "dns"]),
        (["aio"], ["actors", "cryptography"]),
    ],
)
def test_names_load_only_what_they_need(names: list[str], absent: list[str]):
    program = (
        "import sys, trioetcd\n"
        f"for name in {names}: getattr(trioetcd, name)\n"
        "loaded = {'.'.join(name.split('.')[:n]) for name in sys.modules for n in (1, 2)}\n"
        f"assert not loaded & set({absent}), loaded & set({absent})\n"
    )
    subprocess.run([sys.executable, "-c", program], check=True)


class Steps(trio.abc.Instrument):
    def __init__(self) -> None:
        self.count = 0

    def before_task_step(self, task: trio.lowlevel.Task) -> None:
        self.count += 1


@pytest.mark.slow
async def test_a_node_without_work_rests(autojump_clock):
    """So an hour of a test's clock takes a moment, and a node at rest no processor to speak of."""
    async with open_node() as node, node.client() as client:
        await client.put("a", "1")
        steps = Steps()
        trio.lowlevel.add_instrument(steps)
        await trio.sleep(3600)
        trio.lowlevel.remove_instrument(steps)
    assert steps.count < 4000


@pytest.mark.parametrize("way", ["grpc", "http"])
async def test_a_node_that_stops_does_not_wait_for_watches(way, autojump_clock):
    """They have no end of their own; what has one is still answered."""
    network, url = MemoryNetwork(), "http://node:2379"
    async with open_node() as node, trio.open_nursery() as nursery:
        async with serve_clients(node, url, network=network):
            if way == "grpc":
                client = await nursery.start(_open, open_client(url, network=network))
                await nursery.start(_open, client.watch("a"))
            else:
                stream = await network.connect(parse_url(url))
                body = b'{"create_request":{"key":"YQ=="}}'
                head = b"POST /v3/watch HTTP/1.1\r\nHost: node\r\nContent-Length: %d\r\n\r\n"
                await stream.send_all(head % len(body) + body)
                answer = b""
                while b"created" not in answer:
                    answer += await stream.receive_some()
            leaving = trio.current_time()
        assert trio.current_time() - leaving < 1
        nursery.cancel_scope.cancel()


async def _open(block, *, task_status):
    async with block as entered:
        task_status.started(entered)
        await trio.sleep_forever()


@pytest.mark.slow
async def test_a_node_logs_that_it_waits_for_its_peers(caplog, autojump_clock):
    cluster = {name: (f"http://{name}:2380",) for name in ("a", "b")}
    settings = NodeSettings(name="a", peer_urls=cluster["a"], initial_cluster=cluster)
    with trio.move_on_after(60):
        async with open_node(settings, network=MemoryNetwork()):
            pass
    waiting = next(one for one in caplog.records if "no leader yet" in one.getMessage())
    assert (waiting.name, waiting.levelname) == ("trioetcd.node", "WARNING")


@pytest.mark.slow
async def test_a_healthy_node_logs_no_warning(caplog):
    async with open_node() as node, node.client() as client:
        await client.put("a", 1)
    assert not caplog.records
