"""What members send each other, in trioetcd's protocol and in etcd's.

Bytes must give messages or the documented error, however they are cut into pieces. A member repeats
parts of a message in its reply and in its log, so each accepted message must be encodable again.
"""

import json
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise
from types import SimpleNamespace

import trio

from tests.fuzz.inputs import Choice, filled, join, split
from trioetcd.actors.apply.operation import tag_of, wrap
from trioetcd.actors.apply.v2_request import attributes_request, version_request
from trioetcd.actors.backend.buckets import CONF_STATE, CONSISTENT_INDEX, MAX_KEY_BYTES, META, TERM
from trioetcd.actors.backend.engine import MemoryEngine, Row
from trioetcd.actors.cluster.member import Member, conf_state_from_json, conf_state_json
from trioetcd.actors.cluster.origin import Origin
from trioetcd.actors.raft import codec
from trioetcd.actors.raft.types import (
    ConfChange,
    ConfChangeMalformed,
    ConfChangeV2,
    ConfState,
    Entry,
    Message,
    MessageType,
    Snapshot,
    SnapshotMetadata,
)
from trioetcd.actors.snapshot import transfer
from trioetcd.actors.snapshot.files import SnapshotBroken
from trioetcd.server.healing.standing import Standing
from trioetcd.server.peer import protocol
from trioetcd.server.peer.rafthttp import messages, rpcs, streams
from trioetcd.wire.errors import EtcdError, Refused
from trioetcd.wire.grpc.metadata import metadata_of
from trioetcd.wire.pb import etcdserverpb

MODULES = [
    "trioetcd.actors.apply.v2_request",
    "trioetcd.actors.cluster.member",
    "trioetcd.actors.raft.codec",
    "trioetcd.actors.raft.types",
    "trioetcd.actors.snapshot.transfer",
    "trioetcd.server.healing.standing",
    "trioetcd.server.peer.protocol",
    *(module.__name__ for module in (messages, rpcs, streams)),
]
OWN, PEER = 1, 2


def check_batch(data: bytes) -> None:
    try:
        batch = protocol.split_messages(data, OWN)
    except codec.MalformedMessage:
        return
    for message in batch:
        check_encodable(message)


def check_message(data: bytes) -> None:
    try:
        message = codec.decode(data)
    except codec.MalformedMessage:
        return
    check_encodable(message)
    terms = [entry.term for entry in message.entries]
    if terms == sorted(terms):  # the encoder relies on this
        expected = replace(message, entries=message.entries or ())
        assert codec.decode(codec.encode(message)) == expected


def check_etcd_message(data: bytes) -> None:
    with suppress(messages.BadMessage):
        check_encodable(messages.from_etcd(messages.parse(data)))


def check_encodable(message: Message) -> None:
    codec.encode(message)
    messages.to_etcd(messages.without_v2_requests(message))


def check_etcd_stream(data: bytes) -> None:
    pieces = split(data)
    for new_reader in (streams.MessageReader, lambda: streams.AppendReader(PEER, OWN)):
        assert read_stream(new_reader(), pieces) == read_stream(new_reader(), [b"".join(pieces)])


def read_stream(reader: streams.MessageReader | streams.AppendReader, pieces: list[bytes]) -> list:
    found: list[object] = []
    try:
        for piece in pieces:
            found.extend(message.SerializeToString() for message in reader.feed(piece))
    except messages.BadMessage as error:
        found.append(str(error))
    return found


def check_conf_change(data: bytes) -> None:
    for kind in (ConfChange, ConfChangeV2, ConfState):
        try:
            change = kind.unmarshal(data)
        except ConfChangeMalformed:
            continue
        assert kind.unmarshal(change.marshal()) == change


def check_json(data: bytes) -> None:
    for decode, encode, error in [
        (Standing.decode, Standing.encode, Refused),
        (Member.from_json, lambda one: Member.from_message(one.to_message()).to_json(), ValueError),
        (
            conf_state_from_json,
            lambda state: state.marshal() and conf_state_json(state),
            ValueError,
        ),
    ]:
        try:
            value = decode(data)
        except error:
            continue
        assert decode(encode(value)) == value
    request = attributes_request(PEER, "", ())
    request.Val = data.decode(errors="replace")
    check_encodable(Message(MessageType.APPEND, OWN, entries=[v2_entry(request)]))


def v2_entry(request: etcdserverpb.Request) -> Entry:
    return Entry(0, 3, 7, wrap(tag_of("v2"), request.SerializeToString(), b""))


def check_introduction(data: bytes) -> None:
    try:
        found = protocol.Introduction.of(
            metadata_of(one.partition(b":")[::2] for one in split(data))
        )
    except Refused:
        return
    assert protocol.Introduction.of(metadata_of(found.headers())) == found
    check_encodable(Message(MessageType.HEARTBEAT_REPLY, found.sender, found.to))


class StrictEngine(MemoryEngine):
    """Requires of appended rows what LMDB does."""

    def append(self, bucket: str, rows: list[Row]) -> None:
        keys = [b"", *self._buckets[bucket].keys()[-1:], *(key for key, _ in rows)]
        assert all(one < other and len(other) <= MAX_KEY_BYTES for one, other in pairwise(keys))
        super().append(bucket, rows)


def check_snapshot_rows(data: bytes) -> None:
    writer = transfer.RowWriter(StrictEngine())
    with suppress(SnapshotBroken):
        for chunk in split(data):
            writer.write(chunk)


def check_etcd_response(data: bytes) -> None:
    async def request(*_: object) -> SimpleNamespace:
        return SimpleNamespace(status=200, headers={b"x-etcd-cluster-id": b"1"}, body=data)

    async def call() -> None:
        dialer = SimpleNamespace(request=request)
        member = rpcs.EtcdRPCs(dialer, SimpleNamespace(cluster=()), str, 60)
        for path in (protocol.VERSION, protocol.HASH_KV, protocol.LEASE_TIME_TO_LIVE):
            with suppress(EtcdError):
                await member.unary(path, b"")
        await rpcs.ask_etcd_members(dialer, "", 60)

    trio.run(call)


check = Choice(
    check_batch,
    check_message,
    check_etcd_message,
    check_etcd_stream,
    check_conf_change,
    check_json,
    check_introduction,
    check_snapshot_rows,
    check_etcd_response,
)


def seeds() -> Iterator[bytes]:
    member = Member.from_message(filled(etcdserverpb.Member))
    state, change = ConfState((1, 2), (3,)), ConfChange.removal(PEER, [OWN])
    entries = [Entry(1, 2, 6, change.marshal()), v2_entry(version_request("3.5.0"))]
    append = Message(MessageType.APPEND, OWN, PEER, 3, 5, 2, 4, entries)
    following = replace(append, index=7, log_term=3, entries=[Entry(0, 3, 8, b"put")])
    snapshot = Snapshot(SnapshotMetadata(5, 2, state), b"{}")
    sent = [append, following, Message(MessageType.SNAPSHOT, OWN, snapshot=snapshot)]
    sent += [Message(kind, OWN, PEER, 3, context=1) for kind in MessageType]
    yield check.seed(check_batch, protocol.join_messages(sent[:3]))
    for message in sent:
        yield check.seed(check_message, codec.encode(message))
        if converted := messages.to_etcd(message):
            yield check.seed(check_etcd_message, converted.SerializeToString())
    for writer in (streams.MessageWriter(), streams.AppendWriter()):
        frames = [writer.write(messages.to_etcd(message)) for message in (append, following)]
        stream = writer.alive.join(frames)
        yield check.seed(check_etcd_stream, join([stream[:20], stream[20:-12], stream[-12:]]))
    for value in (change, change.as_v2(), state):
        yield check.seed(check_conf_change, value.marshal())

    standing = Standing(Origin(2, 3, True), 4, OWN, 0, {PEER: 5}, voters=frozenset({OWN}))
    for text in (standing.encode(), member.to_json(), conf_state_json(state)):
        yield check.seed(check_json, text)
    headers = protocol.Introduction(9, PEER, OWN, member.peer_urls, standing=b"{}").headers()
    yield check.seed(check_introduction, join(map(b":".join, headers)))
    engine = MemoryEngine()
    rows = [(CONF_STATE, b"{}"), (CONSISTENT_INDEX, bytes(8)), (TERM, bytes(8))]
    transfer.store_rows(engine, {META: rows})
    yield check.seed(check_snapshot_rows, join(transfer.chunks(engine.snapshot())))
    fields = {"etcdserver": "3.5.1", "header": {"revision": 2}, "hash": 3, "compact_revision": -1}
    for body in (json.dumps(fields), b"[%b]" % member.to_json(), rpcs.as_first_field(b"\x10\1")):
        yield check.seed(check_etcd_response, body)
