"""Binary encoding of raft messages between trioetcd members.

    header    fixed, little-endian: `_HEADER`
    runs      count, type, term of each stretch of entries alike in both; nearly always one
    lengths   of each entry's data, uint32
    data      of all entries, joined
    snapshot  `_SNAPSHOT`, the ConfState (raftpb), the driver's data; if the flag says so

Members of Go's etcd are sent raftpb instead (`trioetcd/server/peer/rafthttp`). Entries are numbered
from the index of the first, so no other index is sent; a thousand entries cost one struct call and
one join.
"""

from collections.abc import Sequence
from itertools import groupby
from struct import Struct, pack, unpack_from
from struct import error as StructError

from trioetcd.actors.raft.types import (
    ConfChangeMalformed,
    ConfState,
    Entry,
    EntryType,
    Message,
    MessageType,
    Snapshot,
    SnapshotMetadata,
)

VERSION = 1

# Version, type, flags, runs; to, sender, term, index, log_term, commit, hint, context; index of the
# first entry, number of entries.
_HEADER = Struct("<BBBxI8QQI")
_HEADER_BYTES = _HEADER.size
_RUN = Struct("<IBQ")  # count, type, term
_LONE_ENTRY = Struct("<IBQI")  # run and length of a message's only entry: the usual case
_SNAPSHOT = Struct("<QQII")  # index, term, bytes of the ConfState, bytes of data

_REJECT = 1
_HAS_SNAPSHOT = 2
_UNNUMBERED = 4  # the entries are proposals, which get their indexes from the leader

_new_entry = tuple.__new__


class MalformedMessage(ValueError):
    """The bytes are no message of this version: the sender is no trioetcd member, or is broken."""


def encode(message: Message) -> bytes:
    """Encode a message; `decode` is the inverse."""
    entries, snapshot = message.entries, message.snapshot
    flags = _REJECT if message.reject else 0
    runs = first = 0
    parts: list[bytes] = []
    if entries:
        runs, parts = _encode_entries(entries)
        first = entries[0][2]
        if not first:
            flags |= _UNNUMBERED
    if snapshot is not None:
        flags |= _HAS_SNAPSHOT
        parts += _encode_snapshot(snapshot)
    header = _HEADER.pack(
        VERSION,
        message.type,
        flags,
        runs,
        message.to,
        message.sender,
        message.term,
        message.index,
        message.log_term,
        message.commit,
        message.hint,
        message.context,
        first,
        len(entries),
    )
    return b"".join((header, *parts)) if parts else header


def _encode_entries(entries: Sequence[Entry]) -> tuple[int, list[bytes]]:
    """Return the number of runs, and the runs, lengths and data."""
    if len(entries) == 1:
        ((kind, term, _, data),) = entries
        return 1, [_LONE_ENTRY.pack(1, kind, term, len(data)), data]
    kinds, terms, _, datas = zip(*entries, strict=True)
    count = len(datas)
    lengths = pack(f"<{count}I", *map(len, datas))
    if terms[0] == terms[-1] and not any(kinds):  # terms never fall, so all have this one
        return 1, [_RUN.pack(count, 0, terms[0]), lengths, *datas]
    alike = groupby(zip(kinds, terms, strict=True))
    runs = [_RUN.pack(len(list(run)), kind, term) for (kind, term), run in alike]
    return len(runs), [*runs, lengths, *datas]


def _encode_snapshot(snapshot: Snapshot) -> list[bytes]:
    index, term, conf_state = snapshot.metadata
    conf = conf_state.marshal()
    return [_SNAPSHOT.pack(index, term, len(conf), len(snapshot.data)), conf, snapshot.data]


def decode(data: bytes) -> Message:
    """Decode what `encode` returned.

    Raises:
        MalformedMessage: the bytes are no message of this version.
    """
    try:
        (version, kind, flags, runs, to, sender, term, index, log_term, commit, hint, context,
         first, count) = _HEADER.unpack_from(data)  # fmt: skip
        if version != VERSION:
            raise MalformedMessage(f"version {version}")
        if kind not in _TYPES:
            raise MalformedMessage(f"unknown type {kind}")
        if flags >= 8:
            raise MalformedMessage(f"unknown flags {flags}")
        position = _HEADER_BYTES
        entries: Sequence[Entry] = ()
        if count or runs:
            if bool(flags & _UNNUMBERED) != (first == 0):
                raise MalformedMessage("numbered and unnumbered at once")
            entries, position = _decode_entries(data, position, runs, count, first)
        snapshot = None
        if flags & _HAS_SNAPSHOT:
            snapshot, position = _decode_snapshot(data, position)
    except (StructError, ConfChangeMalformed) as error:
        raise MalformedMessage(str(error)) from error
    if position != len(data):
        raise MalformedMessage(f"{len(data)} bytes where {position} were expected")
    reject = flags & _REJECT != 0
    return Message(
        _TYPES[kind], to, sender, term, index, log_term, commit, entries, reject, hint, context,
        snapshot,
    )  # fmt: skip


def _decode_entries(
    data: bytes, position: int, runs: int, count: int, first: int
) -> tuple[list[Entry], int]:
    if runs == count == 1:
        length, kind, term, size = _LONE_ENTRY.unpack_from(data, position)
        start = position + _LONE_ENTRY.size
        end = start + size
        if length == 1 and kind in _ENTRY_KINDS and end <= len(data):
            return [_new_entry(Entry, (kind, term, first, data[start:end]))], end
    # Every run and every entry takes some bytes, so counts that the message cannot hold are refused
    # before anything is allocated for them.
    lengths_at = position + runs * _RUN.size
    end = lengths_at + 4 * count
    if end > len(data):
        raise MalformedMessage("more entries than bytes")
    if first + count > 1 << 64:
        raise MalformedMessage("an index has more than 64 bits")
    lengths = unpack_from(f"<{count}I", data, lengths_at)
    index, step = first, 1 if first else 0
    entries: list[Entry] = []
    for length, kind, term in _RUN.iter_unpack(data[position:lengths_at]):
        done = len(entries)
        if kind not in _ENTRY_KINDS:
            raise MalformedMessage(f"unknown entry type {kind}")
        if done + length > count:
            raise MalformedMessage("runs do not add up")
        for size in lengths[done : done + length]:
            start, end = end, end + size
            entries.append(_new_entry(Entry, (kind, term, index, data[start:end])))
            index += step
    if len(entries) < count:
        raise MalformedMessage("runs do not add up")
    if end > len(data):
        raise MalformedMessage("entries end after the message")
    return entries, end


def _decode_snapshot(data: bytes, position: int) -> tuple[Snapshot, int]:
    index, term, conf_bytes, data_bytes = _SNAPSHOT.unpack_from(data, position)
    conf_start = position + _SNAPSHOT.size
    conf_end = conf_start + conf_bytes
    end = conf_end + data_bytes
    if end > len(data):
        raise MalformedMessage("the snapshot ends after the message")
    conf_state = ConfState.unmarshal(data[conf_start:conf_end])
    return Snapshot(SnapshotMetadata(index, term, conf_state), data[conf_end:end]), end


_TYPES = {int(kind): kind for kind in MessageType}
_ENTRY_KINDS = frozenset(EntryType)
