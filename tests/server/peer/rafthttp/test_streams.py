"""Raft messages round-trip through both of etcd's framings, however the bytes are split."""

import pytest

from trioetcd.actors.raft.types import TRANSFER, Entry, EntryType, Message, MessageType
from trioetcd.server.peer.rafthttp.messages import BadMessage, from_etcd, to_etcd
from trioetcd.server.peer.rafthttp.streams import (
    AppendReader,
    AppendWriter,
    MessageReader,
    MessageWriter,
)
from trioetcd.wire.pb import raftpb

ONE, TWO = 0xFFFF_FFFF_FFFF_FFF1, 2


def entry(index: int, term: int = 5) -> Entry:
    return Entry(EntryType.NORMAL, term, index, b"data %d" % index)


def append(index: int, count: int, term: int = 5, log_term: int = 5, commit: int = 7) -> Message:
    entries = [entry(index + number, term) for number in range(1, count + 1)]
    return Message(MessageType.APPEND, TWO, ONE, term, index, log_term, commit, entries)


MESSAGES = [
    append(10, 2),
    Message(MessageType.APPEND_REPLY, TWO, ONE, 5, 12),
    Message(MessageType.APPEND_REPLY, TWO, ONE, 5, 12, 4, reject=True, hint=9),
    Message(MessageType.HEARTBEAT, TWO, ONE, 5, commit=12, context=0x0102_0304_0506_0708),
    Message(MessageType.HEARTBEAT_REPLY, TWO, ONE, 5, context=3),
    Message(MessageType.HEARTBEAT, TWO, ONE, 5),
    Message(MessageType.VOTE, TWO, ONE, 6, 12, 5, context=TRANSFER),
    Message(MessageType.PRE_VOTE, TWO, ONE, 6, 12, 5),
    Message(MessageType.VOTE_REPLY, TWO, ONE, 6, reject=True),
    Message(MessageType.READ_INDEX, TWO, ONE, context=99),
    Message(MessageType.READ_INDEX_REPLY, TWO, ONE, 5, 12, context=99),
    Message(MessageType.TIMEOUT_NOW, TWO, ONE, 5),
    Message(MessageType.PROPOSE, TWO, ONE, entries=[Entry(EntryType.NORMAL, 0, 0, b"put")]),
]


def made(message: Message) -> raftpb.Message:
    found = to_etcd(message)
    assert found is not None
    return found


@pytest.mark.parametrize("size", [1, 7, 100_000])
def test_the_message_stream_round_trips(size: int):
    writer, reader = MessageWriter(), MessageReader()
    data = writer.alive.join([writer.write(made(one)) for one in MESSAGES])
    pieces = [data[at : at + size] for at in range(0, len(data), size)]
    found = [from_etcd(one) for piece in pieces for one in reader.feed(piece)]
    for one in found:
        one.entries = one.entries or ()
    assert found == MESSAGES


@pytest.mark.parametrize("size", [1, 7, 100_000])
def test_the_append_stream_round_trips(size: int):
    messages = [
        append(10, 2, log_term=4),
        append(12, 3),
        append(15, 0, commit=15),
        append(15, 1),
        append(30, 1),  # after a gap
        append(31, 1, term=6),  # of the next leader
        append(32, 2, term=6, log_term=6),
    ]
    writer, reader = AppendWriter(), AppendReader(ONE, TWO)
    frames = [writer.write(made(one)) for one in messages]
    assert [frame[0] for frame in frames] == [2, 1, 1, 1, 2, 2, 1]  # the short form where it can be
    data = writer.alive.join(frames)
    pieces = [data[at : at + size] for at in range(0, len(data), size)]
    assert [from_etcd(one) for piece in pieces for one in reader.feed(piece)] == messages


def test_a_leadership_transfer_names_the_transferee():
    message = Message(MessageType.TRANSFER_LEADER, TWO, ONE, context=3)
    assert made(message).sender == 3
    assert from_etcd(made(message)).context == 3


def test_message_types_that_etcd_lacks_are_not_sent():
    assert to_etcd(Message(MessageType.PROPOSE_REPLY, TWO, ONE)) is None


@pytest.mark.parametrize("data", [b"\3", b"\2" + b"\xff" * 8, b"\2" + b"\0" * 7 + b"\1\xff"])
def test_malformed_messages_are_refused(data: bytes):
    with pytest.raises(BadMessage):
        list(AppendReader(ONE, TWO).feed(data))


@pytest.mark.parametrize("kind", [8, 9, 15, 16])  # heartbeats, read indexes, and their replies
def test_a_context_that_no_reply_could_repeat_is_refused(kind: int):
    message = raftpb.Message(type=kind, context=b"123456789", entries=[{"Data": b"123456789"}])
    with pytest.raises(BadMessage, match="more than 8 bytes"):
        from_etcd(message)
