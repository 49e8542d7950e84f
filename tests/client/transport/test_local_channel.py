"""`node.client()` has no socket, and behaves like a client that has one."""

import signal

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.client.conftest import CHANNELS, in_process, over_http2
from tests.seams import open_node
from trioetcd import MaybeApplied, NodeSettings
from trioetcd.client.errors import CallTimeout
from trioetcd.server.api.observe.interceptors import observe
from trioetcd.wire.errors import EtcdError, NoAnswer, PermissionDenied, Status
from trioetcd.wire.pb import etcdserverpb as pb

RANGE, TEST = "/etcdserverpb.KV/Range", "/etcdserverpb.Maintenance/Status"
SNAPSHOT = "/etcdserverpb.Maintenance/Snapshot"
SETTINGS = NodeSettings(bcrypt_cost=4, max_request_bytes=1000)


both = pytest.mark.parametrize("opened", CHANNELS)


def replace_status(node, handler) -> None:
    """Serve Maintenance/Status with this coroutine function."""
    node.registry.unary(TEST, handler)


async def call_status(client):
    return await client.call(TEST, pb.StatusRequest(), pb.StatusResponse)


class Calls(list):
    """An `Observer`, as the audit log is one, that keeps what it is told."""

    is_full = False

    def caller(self, context):
        return ""

    def received(self, method, context, message):
        self.append((method.path, message))

    def ended(self, call):
        self.append((call.method.path, call.status, call.error, call.context.peer.address))


async def outcome_of(call) -> object:
    try:
        await call
    except EtcdError as error:
        return type(error), error.status, str(error)
    return "ok"


async def run_all_kinds_of_calls(opened) -> dict[str, object]:
    """Return all that the client, an observer and the counters have seen."""
    async with open_node(SETTINGS) as node:
        observed = Calls()
        observe(node.registry, observed)
        async with opened(node) as client:
            async with client.watch("a") as watch:
                await client.put("a", "1")
                await anext(watch)
            await wait_all_tasks_blocked()
            calls = [
                client.get("a"),
                client.get("a", revision=99),
                client.put("a", "x" * 2000),  # above the limit of a request
                client.put("a", "x" * 600_000),  # above the limit of a message
                client.revoke_lease(7),
                client.call("/no.Service/Method", pb.RangeRequest(), pb.RangeResponse),
                client.call(RANGE, pb.LeaseGrantRequest(), pb.RangeResponse),
                client.answers("/etcdserverpb.KV/Nothing", pb.RangeRequest(), pb.RangeResponse),
                client.answers(RANGE, pb.RangeRequest(key=b"a"), pb.RangeResponse),
                client.call("/etcdserverpb.KV/RangeStream", pb.RangeRequest(), pb.RangeResponse),
                client.answers(SNAPSHOT, pb.PutRequest(key=bytes(600_000)), pb.SnapshotResponse),
            ]
            outcomes = [await outcome_of(call) for call in calls]
            await wait_all_tasks_blocked()
        counts = {
            method.path: (one.started, one.received, one.messages_sent, one.handled)
            for method in node.registry.methods.values()
            if (one := method.counts).started
        }
        received = node.registry.received_bytes
    return {"outcomes": outcomes, "observed": observed, "counts": counts, "received": received}


@pytest.mark.slow
async def test_errors_counters_and_observers_are_those_of_a_socket():
    local = await run_all_kinds_of_calls(in_process)
    assert local == await run_all_kinds_of_calls(over_http2)
    assert local["counts"][RANGE][0] == 4


@pytest.mark.slow
@both
async def test_permissions_apply(opened):
    async with open_node(SETTINGS) as node:
        async with opened(node) as client:
            await client.auth.add_user("root", "secret")
            await client.auth.grant_role("root", "root")
            await client.auth.add_user("guest", "guest")
            await client.auth.enable()
        async with opened(node, user="guest", password="guest") as guest:
            with pytest.raises(PermissionDenied):
                await guest.get("a")
            with pytest.raises(PermissionDenied):
                await guest.put("a", "1")
            with pytest.raises(PermissionDenied):
                async with guest.watch("a") as watch:
                    await anext(watch)
        async with opened(node, user="root", password="secret") as root:
            assert await root.get("a") is None


@both
async def test_a_timeout_does_not_wait_for_the_handler(opened, autojump_clock):
    cancelled = trio.Event()

    async def slow_to_stop(call):
        try:
            await trio.sleep_forever()
        finally:
            cancelled.set()
            with trio.CancelScope(shield=True):
                await trio.sleep(3)

    async with open_node() as node, opened(node) as client:
        replace_status(node, slow_to_stop)
        began = trio.current_time()
        with pytest.raises((CallTimeout, NoAnswer)):
            await call_status(client.with_timeout(0.999))
        await cancelled.wait()
        assert trio.current_time() - began == pytest.approx(0.999)
        assert node.registry.methods[TEST.encode()].counts.handled[Status.CANCELLED] == 1


@both
async def test_a_write_in_a_cancelled_scope_is_not_sent(opened):
    async with open_node() as node, opened(node) as client:
        await client.get("a")
        with trio.CancelScope() as scope:
            scope.cancel()
            await client.put("a", "1")
        assert scope.cancelled_caught
        assert await client.get("a") is None


@both
async def test_a_bug_in_a_handler_reaches_the_client_as_an_internal_error(opened):
    async def broken(call):
        raise KeyError("bug")

    async with open_node() as node, opened(node) as client:
        replace_status(node, broken)
        with pytest.raises(EtcdError, match="internal error"):
            await call_status(client)
        assert await client.get("a") is None


@both
async def test_a_member_that_stops_answers_its_open_calls_first(opened, autojump_clock):
    async def slow(call):
        member.cancel()
        await trio.sleep(1)
        return pb.StatusResponse(version="late").SerializeToString()

    async def run_member(task_status):
        with member:
            async with open_node() as node:
                task_status.started(node)
                await trio.sleep_forever()

    member = trio.CancelScope()
    async with trio.open_nursery() as nursery:
        node = await nursery.start(run_member)
        replace_status(node, slow)
        async with opened(node) as client:
            assert (await call_status(client)).version == "late"
            with pytest.raises(NoAnswer):
                await client.get("a")


async def test_a_tight_loop_of_reads_lets_every_other_task_run():
    passes = 0

    async def count_passes():
        nonlocal passes
        while True:
            await trio.lowlevel.checkpoint()
            passes += 1

    async with open_node() as node, node.client() as client, trio.open_nursery() as nursery:
        await client.get("a")
        nursery.start_soon(count_passes)
        for _ in range(100):
            await client.get("a")
        nursery.cancel_scope.cancel()
    assert 98 <= passes <= 101  # and a read takes no more than that one pass


def test_ctrl_c_ends_a_tight_loop_of_reads():
    async def read():
        async with open_node() as node, node.client() as client:
            # The signal arrives while the member's code runs, which is protected from it.
            flush = node.parts.dispatcher.flush
            node.parts.dispatcher.flush = lambda: (signal.raise_signal(signal.SIGINT), flush())
            await client.get("a")
            node.parts.dispatcher.flush = flush
            with pytest.raises(KeyboardInterrupt):
                await client.get("a")

    trio.run(read)


async def test_concurrent_writes_form_one_batch():
    async with open_node() as node, node.client() as client:
        await client.get("a")
        batches, submit = [], node.parts.dispatcher.submit
        node.parts.dispatcher.submit = lambda calls: (batches.append(len(calls)), submit(calls))
        async with trio.open_nursery() as nursery:
            for number in range(50):
                nursery.start_soon(client.put, f"key/{number}", "v")
        assert batches == [50]


@pytest.mark.slow
async def test_a_watch_that_is_not_read_holds_little_and_loses_nothing():
    async with open_node() as node, node.client() as client, client.watch("a") as watch:
        for _ in range(30):
            await client.put("a", bytes(100_000))
        await wait_all_tasks_blocked()
        assert node.registry.sent_bytes < 1_500_000
        events = []
        while len(events) < 30:
            events += await anext(watch)
        assert [event.revision for event in events] == list(range(2, 32))


async def test_a_write_that_is_open_when_the_connection_closes_may_be_applied(autojump_clock):
    async def close(call):
        call.connection.close("the member has stopped")
        return b""

    async with open_node() as node:
        node.registry.unary("/etcdserverpb.KV/Put", close)
        async with node.client() as client:
            with pytest.raises(EtcdError) as failure:
                await client.put("key", "value")
            assert isinstance(failure.value, MaybeApplied)
