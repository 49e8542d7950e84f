"""The fast path for reads from a member's thread behaves like the general path."""

import asyncio
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest

from tests.embedding.event_loop import PATIENCE, run
from tests.polling import wait_until
from trioetcd import NodeSettings, aio, blocking, errors
from trioetcd.client.transport.endpoints import Endpoints
from trioetcd.wire.grpc.local.connection import LocalConnection

pytestmark = pytest.mark.slow

READS = [
    lambda client: client.get("n/a"),
    lambda client: client.get("missing", serializable=True),
    lambda client: client.get(""),
    lambda client: client.get(None),
    lambda client: client.get("k" * 3_000_000),
    lambda client: client.get("n/a", revision=1),
    lambda client: client.get("n/a", revision=99),
    lambda client: client.text("n/b"),
    lambda client: client.get_prefix("n/", descending=True, limit=1),
    lambda client: client.get_from("n/b"),
    lambda client: client.range("a", "z", keys_only=True),
    lambda client: client.count_prefix("n/"),
    lambda client: client.namespace("n/").get_prefix(""),
    lambda client: client.namespace("n/").count_prefix("a"),
]


@pytest.fixture
def node():
    with blocking.open_node(NodeSettings(bcrypt_cost=4)) as opened:
        yield opened


@pytest.fixture
def client(node):
    with node.client() as opened:
        opened.put("n/a", "1")
        opened.compact(opened.put("n/b", "x" * 500_000).revision)
        yield opened


@pytest.fixture
def stalled(monkeypatch):
    """The calls of the fast path, which the member leaves unanswered."""

    def submit(connection):
        for batch in connection._ready:
            while batch.calls:
                calls.put(batch.calls.pop())

    calls = SimpleQueue()
    monkeypatch.setattr(LocalConnection, "submit", submit)
    return calls


async def outcome_of(read, client):
    try:
        result = read(client)
        return await result if asyncio.iscoroutine(result) else result
    except (errors.EtcdError, TypeError) as error:
        return type(error), str(error), getattr(error, "__notes__", None)


def test_both_paths_give_the_same_results_and_errors(node, client, monkeypatch):
    async def main():
        async with aio.Node(node._member).client() as in_asyncio:
            general = in_asyncio.with_timeout(PATIENCE)
            expected = [await outcome_of(read, general) for read in READS]
            monkeypatch.delattr(Endpoints, "call")
            for direct in (client, in_asyncio):
                assert [await outcome_of(read, direct) for read in READS] == expected

    run(main())


def test_threads_read_their_own_writes(client):
    def write_and_read(number):
        client.put(f"k{number}", number)
        return int(client.text(f"k{number}"))

    with ThreadPoolExecutor(8) as pool:
        assert list(pool.map(write_and_read, range(200))) == list(range(200))


def test_permissions_apply_and_tokens_are_renewed(node, client):
    for user in ("root", "guest"):
        client.auth.add_user(user, "p")
    client.auth.grant_role("root", "root")
    root, guest = (node.client(user=user, password="p") for user in ("root", "guest"))
    assert root.text("n/a") == "1"
    client.auth.enable()
    for _ in range(2):  # without a token, and then with one
        assert root.text("n/a") == "1"
        with pytest.raises(errors.PermissionDenied):
            guest.get("n/a")


def test_a_transient_failure_is_retried(node, client, stalled):
    with ThreadPoolExecutor(1) as pool:
        read = pool.submit(client.text, "n/a")
        token = node._member.thread.portal.loop.token
        token.run_sync_soon(stalled.get(timeout=PATIENCE).refuse, errors.NoLeader())
        assert read.result(PATIENCE) == "1"


def test_a_timeout_ends_a_read_on_both_sides(client, stalled):
    with pytest.raises(TimeoutError, match="more than"), blocking.timeout(0.5):
        client.get("a")
    call = stalled.get(timeout=PATIENCE)
    wait_until(lambda: call.closed)


@pytest.mark.parametrize("ending", ["lock", "client", "node"])
def test_a_waiting_read_ends_with_what_it_depends_on(node, client, stalled, ending):
    def read_with_lock():
        with client.lock("lock"):
            client.get("a")

    with ThreadPoolExecutor(1) as pool:
        read = pool.submit(read_with_lock)
        stalled.get(timeout=PATIENCE)
        if ending == "lock":
            client.delete_prefix("lock")
        else:
            (client if ending == "client" else node).close()
        with pytest.raises(errors.LeaseLost if ending == "lock" else RuntimeError):
            read.result(PATIENCE)


def test_an_asyncio_read_ends_with_its_task_or_its_client(stalled):
    async def main():
        async with aio.open_node() as node:
            async with node.client() as client:
                await client.put("a", "1")
                first, second = (asyncio.create_task(client.get("a")) for _ in range(2))
                calls = [await asyncio.to_thread(stalled.get, timeout=PATIENCE) for _ in range(2)]
                first.cancel()
                await asyncio.to_thread(wait_until, lambda: any(call.closed for call in calls))
            with pytest.raises(errors.NoAnswer, match="closing"):
                await second

    run(main())
