"""Long lists and their clients: what is kept for a list is given back when nobody takes it."""

from collections.abc import AsyncIterator, Awaitable, Callable

import pytest
import trio
import trio.testing

from tests.seams import open_node
from tests.server.api.pipeline.large_reads import (
    EVERYTHING,
    KEYS,
    RANGE,
    STREAM,
    TXN,
    VALUE,
    ask,
    connected,
    fill,
)
from tests.server.api.streams import FakeStream
from tests.server.node.caller import Caller
from tests.wire.hostile.peer import RawPeer, data, headers, message, rst, window_update
from trioetcd.server.api.pipeline.reads import LONG_READS
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.back_pressure.backlog import LONG_BYTES, REPORT_SECONDS
from trioetcd.wire.errors import ClientStalled, Compacted
from trioetcd.wire.grpc.server.handlers import STALL_SECONDS
from trioetcd.wire.pb import etcdserverpb as pb

INITIAL_WINDOW = 4
DEAD = 9


@pytest.fixture
async def node() -> AsyncIterator[RunningNode]:
    async with open_node(NodeSettings()) as node:
        await fill(node)
        yield node


def held(node: RunningNode) -> tuple[int, int]:
    """Revisions that are pinned, and lists that are open."""
    return len(node.parts.store.pins), node.parts.reads.long_inbox.unanswered


def unsent(node: RunningNode) -> int:
    return node.registry.backlogs.held


async def compacts(node: RunningNode) -> None:
    """Everything old goes, at once."""
    revision = await fill(node)
    request = pb.CompactionRequest(revision=revision, physical=True)
    with trio.fail_after(5):
        answer = await Caller(node).call("/etcdserverpb.KV/Compact", request, pb.CompactionResponse)
    assert isinstance(answer, pb.CompactionResponse)


async def lists(node: RunningNode) -> None:
    with trio.fail_after(5):
        assert (await Caller(node).get(b"k", b"l")).count == KEYS


# -- Clients that go away


@pytest.mark.slow
@pytest.mark.parametrize("path", [RANGE, TXN])
async def test_dead_clients_leave_nothing_behind(node: RunningNode, path: str, autojump_clock):
    async with trio.open_nursery() as nursery:

        async def one(task_status: trio.TaskStatus[None]) -> None:
            async with connected(node) as peer:
                await ask(peer, 40, path)
                task_status.started()
                await trio.sleep(1)
                await peer.stream.aclose()
                await trio.sleep(1)

        for _ in range(DEAD):
            await nursery.start(one)
        assert held(node) == (0, 0)  # lists that wait for their connection pin nothing
        assert unsent(node) > DEAD * LONG_BYTES
        await lists(node)  # while they stand still
    assert unsent(node) == 0
    await compacts(node)
    await lists(node)


async def half_close(peer: RawPeer) -> None:
    assert isinstance(peer.stream, trio.StapledStream)
    await peer.stream.send_eof()


async def reset_streams(peer: RawPeer) -> None:
    for stream in range(1, 80, 2):
        await peer.send(rst(stream))


@pytest.mark.slow
@pytest.mark.parametrize("end", [half_close, reset_streams])
async def test_an_abandoned_list_is_released_at_once(
    node: RunningNode, end: Callable[[RawPeer], Awaitable[None]], autojump_clock
):
    async with connected(node) as peer:
        await ask(peer, 40)
        assert unsent(node) > LONG_BYTES
        await end(peer)
        await trio.sleep(REPORT_SECONDS)
        assert (held(node), unsent(node)) == ((0, 0), 0)
        await compacts(node)


@pytest.mark.slow
async def test_a_deadline_ends_a_list_that_waits(node: RunningNode, autojump_clock):
    async with connected(node) as peer:
        streams = await ask(peer, 10)
        late = streams[-1] + 2
        fields = headers(late, RANGE)
        timeout = b"\0\x0cgrpc-timeout\x022S"
        length = int.from_bytes(fields[:3], "big") + len(timeout)
        await peer.send(length.to_bytes(3, "big") + fields[3:] + timeout)
        await peer.send(data(late, message(EVERYTHING.SerializeToString())))
        await peer.settled()
        with trio.fail_after(2.1):
            assert (await peer.response(late)).text == "context deadline exceeded"


@pytest.mark.slow
async def test_a_server_that_stops_waits_for_no_list(autojump_clock):
    async with trio.open_nursery() as nursery, open_node(NodeSettings()) as node:
        await fill(node)
        peer = await nursery.start(stay, node)
        await ask(peer, 40)
        assert unsent(node) > LONG_BYTES
    assert held(node) == (0, 0)


async def stay(node: RunningNode, task_status: trio.TaskStatus[RawPeer]) -> None:
    async with connected(node) as peer:
        task_status.started(peer)
        await trio.sleep(5)


# -- Clients that stand still, and slow ones


@pytest.mark.slow
async def test_a_stalled_client_blocks_nothing_and_loses_nothing(node: RunningNode, autojump_clock):
    async with connected(node) as peer:
        streams = await ask(peer, 5)
        await trio.sleep(2 * STALL_SECONDS)
        await lists(node)
        await compacts(node)
        await peer.send(window_update(0, 1 << 30), *(window_update(n, 1 << 24) for n in streams))
        for stream in streams:
            assert pb.RangeResponse.FromString((await peer.response(stream)).body[5:]).count == KEYS


def test_the_error_for_a_stalled_client_names_the_limit():
    assert ClientStalled.text.endswith(f"took nothing for {STALL_SECONDS:.0f} seconds")


@pytest.mark.slow
async def test_a_client_that_opens_its_windows_slowly_gets_all_of_it(
    node: RunningNode, autojump_clock
):
    async with connected(node) as peer:
        streams = await ask(peer, 6)
        for _ in range(40):
            await peer.send(window_update(0, 1000), window_update(1, 1000))
            await trio.sleep(7)
        assert unsent(node) > 0
        await peer.send(window_update(0, 1 << 30), *(window_update(n, 1 << 24) for n in streams))
        for stream in streams:
            answer = pb.RangeResponse.FromString((await peer.response(stream)).body[5:])
            assert len(answer.kvs) == KEYS
        assert held(node) == (0, 0)


@pytest.mark.slow
async def test_a_client_that_reads_its_socket_slowly_gets_all_of_it(
    node: RunningNode, autojump_clock
):
    """Its windows are open, and what it does not read fills the way to it."""
    async with connected(node, reads=False) as peer, trio.open_nursery() as nursery:
        streams = range(1, 13, 2)
        body = data_of(EVERYTHING)
        opening = [window_update(0, 1 << 30), *(headers(n, RANGE) + body(n) for n in streams)]

        async def begin() -> None:
            await peer.hello((INITIAL_WINDOW, 1 << 24))
            await peer.send(*opening)

        nursery.start_soon(begin)
        received = peer.stream.receive_some
        pause = 7.0

        async def slowly(most: int) -> bytes:
            await trio.sleep(pause)
            return await received(2000 if pause else most)

        peer.stream.receive_some = slowly  # type: ignore[method-assign]
        for _ in range(60):
            assert await peer.read()
        assert unsent(node) > 0
        pause = 0.0
        for stream in streams:
            answer = pb.RangeResponse.FromString((await peer.response(stream)).body[5:])
            assert len(answer.kvs) == KEYS
        assert held(node) == (0, 0)


def data_of(request: pb.RangeRequest) -> Callable[[int], bytes]:
    return lambda stream: data(stream, message(request.SerializeToString()))


@pytest.mark.slow
async def test_a_watch_that_is_not_read_keeps_no_list_of_its_connection_waiting(
    node: RunningNode, autojump_clock
):
    create = pb.WatchRequest(create_request=pb.WatchCreateRequest(key=b"k", range_end=b"l"))
    async with connected(node) as peer:
        await peer.send(window_update(0, 1 << 30))
        watch = headers(1, "/etcdserverpb.Watch/Watch")
        await peer.send(watch, data(1, message(create.SerializeToString()), end=False))
        await peer.settled()
        await fill(node)
        await fill(node)
        [stream] = await ask(peer, 1, first=3)
        await peer.send(window_update(stream, 1 << 24))
        with trio.fail_after(1):
            assert len((await peer.response(stream)).body) > KEYS * len(VALUE)


# -- Limits


@pytest.mark.slow
async def test_lists_take_turns_when_there_are_more_than_slots(node: RunningNode, autojump_clock):
    answered = 0

    async def one() -> None:
        nonlocal answered
        assert (await Caller(node).get(b"k", b"l")).count == KEYS
        answered += 1

    async with trio.open_nursery() as nursery:
        for _ in range(LONG_READS + 20):
            nursery.start_soon(one)
    assert answered == LONG_READS + 20
    assert held(node) == (0, 0)


# -- Beside compactions


@pytest.mark.slow
@pytest.mark.parametrize("path", [RANGE, TXN])
@pytest.mark.parametrize("turns", range(6))
async def test_a_compaction_during_a_list_removes_no_key_from_it(
    node: RunningNode, path: str, turns: int, autojump_clock
):
    """At each moment between the question and the answer."""
    before = node.parts.store.revision
    after = await fill(node)
    old = pb.RangeRequest(key=b"k", range_end=b"l", revision=before)
    found = []

    async def read() -> None:
        caller = Caller(node)
        if path == RANGE:
            found.append(await caller.call(RANGE, old, pb.RangeResponse))
        else:
            request = pb.TxnRequest(success=[pb.RequestOp(request_range=old)])
            answer = await caller.call(TXN, request, pb.TxnResponse)
            found.append(answer if isinstance(answer, str) else answer.responses[0].response_range)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        for _ in range(turns):
            await trio.lowlevel.checkpoint()
        request = pb.CompactionRequest(revision=after, physical=True)
        nursery.start_soon(Caller(node).call, "/etcdserverpb.KV/Compact", request, pb.Compare)
    [answer] = found
    if answer != Compacted.text:
        assert (answer.count, len(answer.kvs)) == (KEYS, KEYS)
        assert {kv.mod_revision <= before for kv in answer.kvs} == {True}


# -- Ranges in pieces


@pytest.mark.slow
async def test_a_stalled_range_stream_gives_its_pin_back(node: RunningNode, autojump_clock):
    stream = FakeStream(reading=False)
    stream.ask(EVERYTHING.SerializeToString())
    handler = node.registry.methods[STREAM.encode()].stream
    assert handler is not None
    began = trio.current_time()
    with pytest.raises(ClientStalled):
        await handler(stream)
    assert round(trio.current_time() - began) == STALL_SECONDS
    assert held(node) == (0, 0)


@pytest.mark.slow
async def test_a_range_stream_that_is_read_slowly_completes(node: RunningNode, autojump_clock):
    stream = FakeStream(reading=False)
    stream.ask(pb.RangeRequest(key=b"\0", range_end=b"\0").SerializeToString())
    handler = node.registry.methods[STREAM.encode()].stream
    assert handler is not None
    for _ in range(4):
        await fill(node)
    keys = 0
    async with trio.open_nursery() as nursery:
        nursery.start_soon(handler, stream)
        while keys < KEYS:
            await trio.sleep(STALL_SECONDS - 1)
            answer = pb.RangeStreamResponse.FromString(await stream.read()).range_response
            keys += len(answer.kvs)
    assert keys == KEYS
    assert held(node) == (0, 0)


@pytest.mark.slow
@pytest.mark.parametrize("path", [STREAM, "/etcdserverpb.Maintenance/Snapshot"])
async def test_streams_of_dead_clients_end(node: RunningNode, path: str, autojump_clock):
    for _ in range(DEAD):
        async with connected(node) as peer:
            request = EVERYTHING if path == STREAM else pb.SnapshotRequest()
            await peer.send(headers(1, path), data(1, message(request.SerializeToString())))
            await peer.settled()
            await peer.stream.aclose()
            await trio.sleep(0.1)
            assert held(node) == (0, 0)
    await compacts(node)
