"""`top --clients`, `doctor` and the metrics show which client is heavy."""

import json

import pytest
import trio

from tests.cli.ctl.terminal import URL, Terminal
from tests.seams import open_node
from trioetcd import NodeSettings
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.server.node.embedded_node import serve_clients
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import Peer


@pytest.fixture
async def served():
    network = MemoryNetwork()
    async with (
        open_node(NodeSettings(bcrypt_cost=4), password_worker=InlineExecutor()) as node,
        serve_clients(node, URL, network=network),
    ):
        yield node, Terminal(network)


@pytest.mark.slow
async def test_a_throttled_client_is_listed_first_and_named(served):
    node, terminal = served
    now = trio.current_time()
    client = node.parts.clients.named("batch\x1b[2J", Peer("10.0.0.7:4100"), now)
    client.used, client.waited, client.throttled_at = 9.0, 4.0, now
    shown = (await terminal.run("top", "--clients", "--once")).out
    assert "10.0.0.7:4100" in shown.splitlines()[3]
    assert "\x1b" not in shown
    found = (await terminal.run("doctor")).out
    assert "at 10.0.0.7:4100 was throttled" in found
    assert found.count("throttled") == 1


@pytest.mark.slow
async def test_only_root_may_list_clients(served):
    _, terminal = served
    for words in (("user", "add", "root:r"), ("user", "add", "ann:a"), ("auth", "enable")):
        assert (await terminal.run(*words)).status == 0
    await terminal.run("--user=ann:a", "put", "key", "value")
    listed = await terminal.run("--user=root:r", "top", "--clients", "--once", "-w", "json")
    [ann] = [one for one in json.loads(listed.out)["clients"] if one["user"] == "ann"]
    assert (ann["calls"], ann["bytes"]) == (1, 12)
    refused = await terminal.run("--user=ann:a", "top", "--clients", "--once")
    assert "role root" in refused.out
    assert "ann" not in refused.out


@pytest.mark.slow
@pytest.mark.parametrize("user", [(), ("--user=root:r",)])
async def test_the_probes_of_monitors_are_not_listed(served, user):
    _, terminal = served
    if user:
        await terminal.run("user", "add", "root:r")
        await terminal.run("auth", "enable")
    await terminal.run(*user, "put", "key", "value")

    async def listed() -> list[tuple[str, int]]:
        shown = await terminal.run(*user, "top", "--clients", "--once", "-w", "json")
        return [(one["user"], one["calls"]) for one in json.loads(shown.out)["clients"]]

    before = await listed()
    await terminal.run(*user, "doctor")
    assert await listed() == before != []


@pytest.mark.slow
@pytest.mark.parametrize(
    ("calls", "shown"),
    [
        ([("a:1", 5)], "a:1"),
        ([("a:1", 5), ("a:2", 1)], "a"),
        ([("a:1", 50), ("b:1", 1), ("a:2", 48), ("b:2", 1)], "a (98%), b (2%)"),
        ([("a:1", 1), ("b:1", 2), ("c:1", 3), ("d:1", 4)], "d (40%), c (30%), b (20%), …"),
        ([(f"h{n}:1", 1) for n in range(100)], "other hosts (36%), h0 (1%), h1 (1%), …"),
    ],
)
async def test_a_users_load_is_shown_with_the_hosts_that_have_caused_it(served, calls, shown):
    node, terminal = served
    for address, count in calls:
        node.parts.clients.named("app", Peer(address), trio.current_time()).calls += count
    for _ in range(2):
        listed = await terminal.run("top", "--clients", "--once", "-w", "json")
        assert [one["address"] for one in json.loads(listed.out)["clients"]] == [shown]


async def test_a_monitor_that_is_throttled_is_listed(served):
    node, terminal = served
    now = trio.current_time()
    node.parts.clients.named("", Peer("10.0.0.7:4100"), now, is_monitor=True).throttled_at = now
    assert "10.0.0.7:4100" in (await terminal.run("top", "--clients", "--once")).out
