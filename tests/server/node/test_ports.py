"""A member's ports: their place in the supervision tree, and what they refuse."""

import base64
import json

import pytest
import trio
import trio.testing

from tests.seams import open_node
from tests.wire.ports import read_all
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.port.listener import Port

URL = "http://node:2379"


def port_names(node) -> list[str]:
    [transport] = (child for child in node.tree.children if child.name == "transport")
    return [child.name for child in transport.children]


async def test_ports_are_in_the_tree_while_they_are_served(autojump_clock):
    network = MemoryNetwork()
    async with open_node(listen=[URL], network=network) as node:
        async with node.client() as client:
            await client.put("a", "1")
            assert port_names(node) == ["client-port", "client-port"]
        await trio.testing.wait_all_tasks_blocked()
        assert port_names(node) == ["client-port"]


async def test_a_port_that_is_closed_at_once_leaves_the_member_running():
    async with open_node() as node:
        async with serve_clients(node, "http://127.0.0.1:0"):
            pass
        async with node.client() as client:
            await client.put("a", "1")
            assert (await client.get("a")).value == b"1"


async def test_a_failed_port_ends_the_member_and_is_named(autojump_clock, monkeypatch):
    async def fail(*_) -> None:
        await trio.sleep(1)
        raise RuntimeError("defect")

    async def run() -> None:
        async with open_node(listen=[URL], network=MemoryNetwork()):
            await trio.sleep(10)

    monkeypatch.setattr(Port, "_accept", fail)
    with pytest.raises(ExceptionGroup) as caught:
        await run()
    assert "transport: client-port failed" in repr(caught.value)


@pytest.mark.parametrize("line", [b"PING\r\n", b"SSH-2.0-OpenSSH_9.2\r\n", b"*1\r\n$4\r\n", b"P\n"])
async def test_a_client_of_another_protocol_is_closed_at_once(line, autojump_clock):
    network = MemoryNetwork()
    async with open_node(listen=[URL], network=network):
        stream = await network.connect(parse_url(URL))
        with trio.fail_after(0.01):
            await stream.send_all(line)
            assert await read_all(stream) == b""


@pytest.mark.slow
async def test_a_put_of_7_mb_at_the_gateway_gets_429(autojump_clock):
    body = json.dumps({"key": "YQ==", "value": base64.b64encode(bytes(7_000_000)).decode()})
    head = f"POST /v3/kv/put HTTP/1.1\r\nHost: node\r\nContent-Length: {len(body)}\r\n\r\n"
    network = MemoryNetwork()
    async with open_node(listen=[URL], network=network):
        stream = await network.connect(parse_url(URL))
        await stream.send_all((head + body).encode())
        assert (await read_all(stream)).startswith(b"HTTP/1.1 429 ")
