"""Converts raft messages to and from etcd's `raftpb`.

Our `Message.context` is a number whose meaning depends on the type, and etcd keeps it elsewhere:

    type                    our context                   in etcd's message
    HEARTBEAT, its reply    the round of read indexes     `context`, as bytes
    READ_INDEX, its reply   the id of the request         the data of the only entry
    VOTE                    TRANSFER or 0                 `context`, as a fixed text
    TRANSFER_LEADER         the member that is to lead    `sender`

Pure.
Source: etcd-io/raft raftpb/raft.proto, raft.go.
"""

from contextlib import suppress
from dataclasses import dataclass, replace

from google.protobuf.message import DecodeError

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.apply.v2_request import apply_v2, v2_of
from trioetcd.actors.raft.types import (
    TRANSFER,
    ConfState,
    Entry,
    EntryType,
    Message,
    MessageType,
    Snapshot,
    SnapshotMetadata,
)
from trioetcd.actors.wal.records import conf_state_message
from trioetcd.wire.pb import membershippb, raftpb

_TO_ETCD = {
    MessageType.PROPOSE: 2,
    MessageType.APPEND: 3,
    MessageType.APPEND_REPLY: 4,
    MessageType.VOTE: 5,
    MessageType.VOTE_REPLY: 6,
    MessageType.SNAPSHOT: 7,
    MessageType.HEARTBEAT: 8,
    MessageType.HEARTBEAT_REPLY: 9,
    MessageType.TRANSFER_LEADER: 13,
    MessageType.TIMEOUT_NOW: 14,
    MessageType.READ_INDEX: 15,
    MessageType.READ_INDEX_REPLY: 16,
    MessageType.PRE_VOTE: 17,
    MessageType.PRE_VOTE_REPLY: 18,
}
_FROM_ETCD = {number: kind for kind, number in _TO_ETCD.items()}
_ROUNDS = frozenset({MessageType.HEARTBEAT, MessageType.HEARTBEAT_REPLY})
_READS = frozenset({MessageType.READ_INDEX, MessageType.READ_INDEX_REPLY})
_LEADS = frozenset({MessageType.APPEND, MessageType.HEARTBEAT})
_VOTES = frozenset({MessageType.VOTE, MessageType.PRE_VOTE})
# An etcd follower forwards these to its leader, and panics if they have a term.
_FORWARDED = frozenset({MessageType.PROPOSE, MessageType.READ_INDEX})
_V2_TAGS = (b"\x08", b"\x12")  # Request.ID = 1; InternalRaftRequest.v2 = 2
_TRANSFER = b"CampaignTransfer"
_CONTEXT_BYTES = 8


class BadMessage(ValueError):
    """The bytes are not a message that etcd members send each other."""


def to_etcd(message: Message) -> raftpb.Message | None:
    """Convert a message; None if etcd has no message of this type."""
    kind = message.type
    number = _TO_ETCD.get(kind)
    if number is None:
        return None
    converted = raftpb.Message(
        type=number,
        to=message.to,
        sender=message.context if kind is MessageType.TRANSFER_LEADER else message.sender,
        term=0 if kind in _FORWARDED else message.term,
        logTerm=message.log_term,
        index=message.index,
        entries=[
            raftpb.Entry(Type=_entry_type(one.type), Term=one.term, Index=one.index, Data=one.data)
            for one in message.entries
        ],
    )
    if kind in _LEADS:  # in replies, etcd has no commit index
        converted.commit = message.commit
    if message.reject:
        converted.reject = True
        if kind is MessageType.APPEND_REPLY:
            converted.rejectHint = message.hint
    if kind in _ROUNDS and message.context:
        converted.context = message.context.to_bytes(_CONTEXT_BYTES, "big")
    elif kind in _READS:
        converted.entries.add(Data=message.context.to_bytes(_CONTEXT_BYTES, "big"))
    elif kind is MessageType.VOTE and message.context == TRANSFER:
        converted.context = _TRANSFER
    return converted


def without_v2_requests(append: Message) -> Message:
    """Replace requests of the v2 API in an APPEND by v3 requests with the same effect.

    A log has v2 requests from the time when the cluster had, or could have had, members of etcd 3.4
    or 3.5.  etcd 3.7 panics on all of them, and 3.6 on those that change nothing.
    """
    if not any(entry.data.startswith(_V2_TAGS) for entry in append.entries):
        return append
    entries = [
        entry._replace(data=_as_v3(entry.data)) if entry.type == EntryType.NORMAL else entry
        for entry in append.entries
    ]
    return replace(append, entries=entries)


def _as_v3(data: bytes) -> bytes:
    request = v2_of(data) if data.startswith(_V2_TAGS) else None
    if request is None or not request.Method:
        return data
    entry = _V3Entry(header_field(request.ID))
    with suppress(ValueError):  # about v2 keys, which neither etcd 3.6 nor trioetcd stores
        apply_v2(request, entry)
    return entry.data


@dataclass
class _V3Entry:
    """Records the effect of a v2 request as a v3 entry; one without effect stays empty."""

    header: bytes
    data: bytes = b""

    def update_attributes(self, member_id: int, name: str, client_urls: list[str]) -> None:
        request = membershippb.ClusterMemberAttrSetRequest(
            member_ID=member_id,
            member_attributes=membershippb.Attributes(name=name, client_urls=client_urls),
        )
        tag = tag_of("cluster_member_attr_set")
        self.data = wrap(tag, request.SerializeToString(), self.header)

    def set_version(self, version: str) -> None:
        request = membershippb.ClusterVersionSetRequest(ver=version)
        self.data = wrap(tag_of("cluster_version_set"), request.SerializeToString(), self.header)


def parse(data: bytes) -> raftpb.Message:
    """Raises BadMessage."""
    try:
        return raftpb.Message.FromString(data)
    except DecodeError as error:
        raise BadMessage(f"error unmarshalling raft message: {error}") from error


def parse_entry(data: bytes) -> raftpb.Entry:
    """Raises BadMessage."""
    try:
        return raftpb.Entry.FromString(data)
    except DecodeError as error:
        raise BadMessage(f"error unmarshalling raft entry: {error}") from error


def from_etcd(message: raftpb.Message) -> Message:
    """Raises BadMessage."""
    kind = _FROM_ETCD.get(message.type)
    if kind is None:
        raise BadMessage(f"raft message of type {message.type}")
    converted = Message(
        kind,
        message.to,
        message.sender,
        message.term,
        message.index,
        message.logTerm,
        message.commit,
        reject=message.reject,
        hint=message.rejectHint,
    )
    if kind in _READS:
        if not message.entries:
            raise BadMessage("a read index message without a context")
        converted.context = int.from_bytes(message.entries[0].Data, "big")
    elif kind in _ROUNDS:
        converted.context = int.from_bytes(message.context, "big")
    elif kind in _VOTES:
        converted.context = TRANSFER if message.context == _TRANSFER else 0
    elif kind is MessageType.TRANSFER_LEADER:
        converted.context = message.sender
    else:
        converted.entries = [
            Entry(one.Type, one.Term, one.Index, one.Data) for one in message.entries
        ]
    if converted.context >> 8 * _CONTEXT_BYTES:  # the reply could not repeat it
        raise BadMessage(f"a context of more than {_CONTEXT_BYTES} bytes")
    if kind is MessageType.SNAPSHOT:
        converted.snapshot = _snapshot(message.snapshot)
    return converted


def snapshot_to_etcd(message: Message, metadata: SnapshotMetadata, data: bytes) -> raftpb.Message:
    """Make a MsgSnap that describes the database sent after it."""
    converted = to_etcd(message)
    assert converted is not None
    converted.snapshot.data = data
    converted.snapshot.metadata.index = metadata.index
    converted.snapshot.metadata.term = metadata.term
    converted.snapshot.metadata.conf_state.CopyFrom(conf_state_message(metadata.conf_state))
    return converted


def _snapshot(snapshot: raftpb.Snapshot) -> Snapshot:
    metadata = snapshot.metadata
    conf_state = ConfState.unmarshal(metadata.conf_state.SerializeToString())
    return Snapshot(SnapshotMetadata(metadata.index, metadata.term, conf_state), snapshot.data)


def _entry_type(kind: int) -> raftpb.EntryType.ValueType:
    return raftpb.EntryType.ValueType(EntryType(kind))
