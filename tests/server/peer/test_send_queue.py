"""The send queue of one stream: order, batches and limits."""

from types import SimpleNamespace

import trio
import trio.testing

from tests.server.peer.members import append, heartbeat, indexes
from trioetcd.actors.raft.types import Message, MessageType
from trioetcd.server.peer.protocol import BATCH_BYTES, split_messages
from trioetcd.server.peer.send_queue import DIRECT_BYTES, MAX_BYTES, MAX_MESSAGES, PeerSendQueue
from trioetcd.server.peer.traffic import Traffic

MIB = 1 << 20


def open_queue() -> PeerSendQueue:
    queue = PeerSendQueue("test", Traffic(), lambda queue, message: None)
    queue.open()
    return queue


async def taken(queue: PeerSendQueue) -> list[Message]:
    """One batch."""
    return split_messages(await queue.take(), to=2)


async def test_messages_leave_the_queue_in_order():
    queue = open_queue()
    sent = [append(index, b"entry") for index in range(3)]
    assert all(map(queue.put, sent))
    assert await taken(queue) == sent
    assert len(queue) == 0


async def test_taking_waits_for_a_message():
    queue = open_queue()
    batches: list[list[Message]] = []

    async def take() -> None:
        batches.append(await taken(queue))

    async with trio.open_nursery() as nursery:
        nursery.start_soon(take)
        await trio.testing.wait_all_tasks_blocked()
        assert batches == []
        queue.put(append(1))
    assert [indexes(batch) for batch in batches] == [[1]]


async def test_only_the_newest_heartbeat_is_kept():
    queue = open_queue()
    for commit in range(1000):
        queue.put(heartbeat(commit, context=commit))
    assert len(queue) == 1
    assert await taken(queue) == [heartbeat(999, context=999)]


async def test_a_heartbeat_overtakes_queued_messages():
    queue = open_queue()
    queue.put(append(1))
    queue.put(heartbeat(1))
    kinds = [message.type for message in await taken(queue)]
    assert kinds == [MessageType.HEARTBEAT, MessageType.APPEND]


async def test_no_message_overtakes_a_queued_heartbeat():
    sent: list[bytes] = []
    stream = SimpleNamespace(unsent=DIRECT_BYTES, send_nowait=sent.append)
    queue = open_queue()
    queue.open(stream)
    queue.put(heartbeat(1))
    stream.unsent = 0
    queue.put(heartbeat(2))
    queue.put(append(3, b"entry"))
    assert sent == []
    assert await taken(queue) == [heartbeat(2), append(3, b"entry")]
    queue.put(heartbeat(4))
    assert (len(sent), len(queue)) == (1, 0)


async def test_a_full_queue_accepts_a_heartbeat():
    queue = open_queue()
    assert all(queue.put(append(index)) for index in range(MAX_MESSAGES))
    assert queue.put(heartbeat(1))
    assert (await taken(queue))[0] == heartbeat(1)


async def test_a_batch_ends_when_it_is_large_enough():
    queue = open_queue()
    for index in range(5):
        queue.put(append(index, bytes(BATCH_BYTES // 2)))
    assert [indexes(await taken(queue)) for _ in range(3)] == [[0, 1], [2, 3], [4]]


def test_a_closed_queue_drops_messages():
    queue = PeerSendQueue("test", Traffic(), lambda queue, message: None)
    assert not queue.put(append(1))
    assert queue.dropped == 1


def test_closing_the_stream_empties_the_queue():
    queue = open_queue()
    queue.put(append(1, b"old"))
    queue.put(heartbeat(1))
    queue.close()
    queue.open()
    assert len(queue) == 0
    fill(queue)  # and takes no room


def test_the_queue_is_limited_in_messages():
    queue = open_queue()
    assert all(queue.put(append(index)) for index in range(MAX_MESSAGES))
    assert not queue.put(append(0))
    assert len(queue) == MAX_MESSAGES


def test_the_queue_is_limited_in_bytes():
    queue = open_queue()
    fill(queue)
    assert not queue.put(append(1, b"x"))
    assert queue.put(append(0))


def fill(queue: PeerSendQueue) -> None:
    for index in range(MAX_BYTES // MIB):
        assert queue.put(append(index, bytes(MIB)))


async def test_taking_a_batch_frees_capacity():
    queue = open_queue()
    fill(queue)
    await queue.take()
    assert queue.put(append(0, bytes(MIB)))
    assert not queue.put(append(1, b"x"))


def test_an_empty_queue_accepts_a_message_above_its_limit():
    queue = open_queue()
    assert queue.put(append(0, bytes(MAX_BYTES + 1)))
    assert not queue.put(append(1, b"x"))


async def test_a_resent_append_is_not_queued_behind_its_first_copy():
    queue = PeerSendQueue("test", Traffic(), lambda queue, message: None)
    queue.open()
    for message in (append(1, b"a"), append(1, b"a"), append(1, b"a", b"b"), append(3), append(3)):
        assert queue.put(message)
    assert [len(one.entries) for one in split_messages(await queue.take(), 2)] == [1, 2, 0, 0]
