"""Binary format of the log: records, frames, and the checksum that chains them.

A frame is an eight-byte little-endian length, a walpb.Record and padding to eight bytes; the
length's top byte holds the padding (0x80 | n). A record is {type, crc, data}, where crc is the
CRC-32C of all data from the beginning of the log. So no record can be moved, dropped or exchanged
unnoticed; the type is not covered. A segment begins with a record that repeats the checksum so far.

A hard state has one field more than etcd's, which etcd and earlier releases skip: the offset up to
which its segment had been synced. `remainder.py` tells a torn end from damage by it.
Source: etcd server/storage/wal/encoder.go, decoder.go, wal.go; walpb/record.proto.
"""

import struct
from collections.abc import Sequence
from enum import IntEnum
from functools import lru_cache
from typing import NamedTuple

from trioetcd.actors.raft.types import ConfState, Entry, HardState
from trioetcd.wire.pb import raftpb, walpb
from trioetcd.wire.pb.varint import decode, encode, encode_length
from trioetcd.wire.support.crc import crc32c

FRAME = struct.Struct("<Q")
LENGTH_MASK = (1 << 56) - 1
LARGE_BYTES = 16 << 10  # of an entry's data, which is then not joined with its other fields
PADDED = 0x80  # flag in the top byte, whose low bits are the number of padding bytes

_SYNCED = b"\x78"  # tag of field 15 of a hard state


class Kind(IntEnum):
    """Type of a record."""

    METADATA = 1  # ids of the member and the cluster
    ENTRY = 2
    STATE = 3  # a HardState
    CRC = 4  # the checksum so far
    SNAPSHOT = 5  # a snapshot was saved


_ENTRY, _STATE = int(Kind.ENTRY), int(Kind.STATE)  # members of an enum are slow to hash


class Record(NamedTuple):
    """A walpb.Record."""

    kind: int
    crc: int
    data: bytes


class SnapshotRecord(NamedTuple):
    """A saved snapshot: its last entry, and the configuration there."""

    index: int  # type: ignore[assignment]  # hides tuple.index
    term: int
    conf_state: ConfState | None = None  # None in logs from before etcd 3.5


class Encoder:
    """Encodes frames in order; `crc` is the checksum so far."""

    def __init__(self, crc: int = 0) -> None:
        self.crc = crc

    def entries(self, entries: Sequence[Entry], out: list[bytes]) -> None:
        """Append the parts of one frame per entry to `out`, to be joined once.

        Hot path: about a microsecond per entry, most of which is not the checksum.
        """
        crc, join = self.crc, b"".join
        kind, term, start = -1, -1, b""
        for entry_kind, entry_term, index, data in entries:
            if entry_term != term or entry_kind != kind:
                kind, term = entry_kind, entry_term
                start = _before_index(kind, term)
            # Fields of raftpb.Entry: Type = 1 and Term = 2 are in `start`, Index = 3, Data = 4.
            size = len(data)
            if size >= LARGE_BYTES:
                fields = join((start, encode(index), b"\x22", encode(size)))
                crc = crc32c(data, crc32c(fields, crc))
                crc_bytes = encode(crc)
                before, between, after = _around(_ENTRY, len(fields) + size, len(crc_bytes))
                out += (before, crc_bytes, between, fields, data, after)
                continue
            if size:
                payload = join((start, encode(index), b"\x22", encode_length(size), data))
            else:
                payload = start + encode(index)
            crc = crc32c(payload, crc)
            crc_bytes = encode(crc)
            before, between, after = _around(_ENTRY, len(payload), len(crc_bytes))
            out += (before, crc_bytes, between, payload, after)
        self.crc = crc

    def record(self, kind: int, data: bytes) -> bytes:
        """Encode one frame."""
        self.crc = crc32c(data, self.crc)
        crc_bytes = encode(self.crc)
        before, between, after = _around(kind, len(data), len(crc_bytes))
        return b"".join((before, crc_bytes, between, data, after))

    def crc_record(self) -> bytes:
        """Encode the frame with which a segment begins."""
        # Fields of walpb.Record: type = 1 (Kind.CRC), crc = 2.
        return frame(b"\x08\x04\x10" + encode(self.crc))

    def state(self, state: HardState, synced: int | None = None) -> bytes:
        """Encode a raftpb.HardState; without the offset `synced`, as etcd does."""
        data = _before_commit(state.term, state.vote) + encode(state.commit)
        return self.record(_STATE, data if synced is None else data + _SYNCED + encode(synced))

    def snapshot(self, snapshot: SnapshotRecord) -> bytes:
        """Encode a walpb.Snapshot."""
        # Fields of walpb.Snapshot: index = 1, term = 2, conf_state = 3.
        data = b"\x08" + encode(snapshot.index) + b"\x10" + encode(snapshot.term)
        if snapshot.conf_state is not None:
            conf_state = conf_state_message(snapshot.conf_state).SerializeToString()
            data += b"\x1a" + encode(len(conf_state)) + conf_state
        return self.record(Kind.SNAPSHOT, data)


@lru_cache(maxsize=16)
def _before_index(kind: int, term: int) -> bytes:
    """A raftpb.Entry up to its index: Type = 1, Term = 2, and the tag of Index = 3."""
    return b"\x08%b\x10%b\x18" % (encode(kind), encode(term))


@lru_cache(maxsize=16)
def _before_commit(term: int, vote: int) -> bytes:
    """A raftpb.HardState up to its commit index, the only field that changes with every write.

    term = 1, vote = 2, and the tag of commit = 3.
    """
    return b"\x08" + encode(term) + b"\x10" + encode(vote) + b"\x18"


@lru_cache(maxsize=1024)
def _around(kind: int, payload_bytes: int, crc_bytes: int) -> tuple[bytes, bytes, bytes]:
    """The bytes of a frame before the checksum, between it and the payload, and after the payload.

    They are walpb.Record's type = 1, the tag of crc = 2, and the tag and length of data = 3. They
    depend on two sizes only, and most entries of a log have similar sizes.
    """
    between = b"\x1a" + encode(payload_bytes)
    header, padding = _frame(3 + crc_bytes + len(between) + payload_bytes)
    return header + b"\x08" + encode(kind) + b"\x10", between, padding


def _frame(size: int) -> tuple[bytes, bytes]:
    """The bytes before and after a record of `size` bytes."""
    padding = -size & 7
    return FRAME.pack(size | (PADDED | padding) << 56 if padding else size), bytes(padding)


def frame(record: bytes) -> bytes:
    """Add the length and padding to a record."""
    header, padding = _frame(len(record))
    return header + record + padding


def conf_state_message(state: ConfState) -> raftpb.ConfState:
    """A raftpb.ConfState. `auto_leave` is written even when false, as etcd does."""
    return raftpb.ConfState(
        voters=state.voters,
        learners=state.learners,
        voters_outgoing=state.voters_outgoing,
        learners_next=state.learners_next,
        auto_leave=state.auto_leave,
    )


# Decoding. Each function raises google.protobuf's DecodeError if the data are no such message.


_record, _entry = walpb.Record.FromString, raftpb.Entry.FromString
_new = tuple.__new__  # three times as fast as a NamedTuple's own


def parse_record(data: bytes) -> Record:
    record = _record(data)
    return _new(Record, (record.type, record.crc, record.data))


def parse_entry(data: bytes) -> Entry:
    entry = _entry(data)
    return _new(Entry, (entry.Type, entry.Term, entry.Index, entry.Data))


def parse_state(data: bytes) -> HardState:
    state = raftpb.HardState.FromString(data)
    return HardState(state.term, state.vote, state.commit)


def synced_offset(state: bytes) -> int | None:
    """How far its segment had been synced before a hard state was written; None if it is not said.

    Raises:
        ValueError: the data are no hard state.
    """
    at = 0
    while at < len(state):
        tag = state[at : at + 1]
        value, at = decode(state, at + 1)
        if tag == _SYNCED:
            return value
    return None


def parse_snapshot(data: bytes) -> SnapshotRecord:
    snapshot = walpb.Snapshot.FromString(data)
    conf_state = None
    if snapshot.HasField("conf_state"):
        conf_state = ConfState.unmarshal(snapshot.conf_state.SerializeToString())
    return SnapshotRecord(snapshot.index, snapshot.term, conf_state)


def stated_size(start: bytes) -> int:
    """The size of a record according to its first bytes.

    Raises:
        ValueError: no record begins with these bytes, or `start` ends too early.
    """
    at = 0
    for tag in (b"\x08", b"\x10"):
        if start[at : at + 1] != tag:
            raise ValueError(f"no field {tag!r} at {at}")
        _, at = decode(start, at + 1)
    if at == len(start):
        raise ValueError("the record ends before its size")
    if start[at : at + 1] != b"\x1a":
        return at  # no data
    size, at = decode(start, at + 1)
    return at + size
