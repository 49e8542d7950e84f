"""The segments of the write-ahead log.

An input lists records, which are written with correct checksums, and then names damage to the
files. Every reader must return a result or raise its documented error. A log that is accepted must
obey Raft's rules, and must read the same after a writer has continued it.
"""

from collections.abc import Iterator
from contextlib import suppress
from struct import Struct

from google.protobuf.message import DecodeError

from tests.fuzz.inputs import join, split, take
from trioetcd.actors.raft.types import ConfState, Entry, HardState
from trioetcd.actors.wal import reader
from trioetcd.actors.wal.memory_disk import MemoryDisk
from trioetcd.actors.wal.records import Encoder, Kind, Record, SnapshotRecord
from trioetcd.actors.wal.segments import (
    SECTOR_BYTES,
    LogCorrupt,
    Segment,
    SegmentsBroken,
    SegmentScan,
)
from trioetcd.actors.wal.tail import committed_entries
from trioetcd.actors.wal.writer import LogWriter

MODULES = [
    f"trioetcd.actors.wal.{name}" for name in ("reader", "records", "remainder", "segments", "tail")
]

# The snapshot's index and term, and then the damage: its kind, segment, offset and byte.
HEADER = Struct("<BBBBHB")
INTACT, FLIPPED, CUT, ZEROED = range(4)
RAW = 0x80  # a part that begins with this byte or a higher one is written without a frame
MAX_SEGMENTS = 4
METADATA = b"member"


def check(data: bytes) -> None:
    header, parts = take(data, HEADER.size)
    index, term, kind, number, offset, byte = HEADER.unpack(header)
    files = encode_segments(split(parts))
    damage(list(files.values())[number % len(files)], kind % 4, offset, byte)
    disk = MemoryDisk()
    disk.mkdir("wal")
    for path, content in files.items():
        disk.create(path, 0).write(bytes(content))
        assert scan(SegmentScan, disk, path) == scan(UnbufferedScan, disk, path)

    snapshot = SnapshotRecord(index, term)
    with suppress(LogCorrupt, DecodeError):
        list(committed_entries(disk, "wal", index + 1, index + 5, term))
    reader.read_metadata(disk, "wal")
    reader.snapshot_records(disk, "wal")
    try:
        contents = reader.read_log(disk, "wal", snapshot)
    except LogCorrupt, SegmentsBroken:
        if rest := reader.read_past_damage(disk, "wal", METADATA, snapshot):
            check_rules(rest)
    else:
        check_rules(contents)
        check_continuation(disk, contents)


def encode_segments(parts: list[bytes]) -> dict[str, bytearray]:
    """Each part is the type and the data of a record. A checksum record begins a new segment."""
    encoder = Encoder()
    content = bytearray(encoder.crc_record())
    files = {f"wal/{Segment(0, 0).name}": content}
    for part in filter(None, parts):
        if part[0] == Kind.CRC and len(files) < MAX_SEGMENTS:
            segment = Segment(len(files), first_index=part[-1])
            content = files[f"wal/{segment.name}"] = bytearray(encoder.crc_record())
        else:
            content += part[1:] if part[0] >= RAW else encoder.record(part[0], part[1:])
    return files


def damage(content: bytearray, kind: int, offset: int, byte: int) -> None:
    offset %= len(content)
    if kind == FLIPPED:
        content[offset] ^= byte
    elif kind == CUT:
        del content[offset:]
    elif kind == ZEROED:
        count = SECTOR_BYTES - offset % SECTOR_BYTES
        content[offset : offset + count] = bytes(count)


class UnbufferedScan(SegmentScan):
    """Reads every record on the general path."""

    def _buffered_records(self) -> Iterator[Record]:
        return iter(())


def scan(kind: type[SegmentScan], disk: MemoryDisk, path: str) -> object:
    segment = kind(disk, path, None, is_last=True)
    try:
        return list(segment.records()), segment.offset, segment.crc, segment.torn
    except LogCorrupt as error:
        return str(error)


def check_rules(contents: reader.LogContents) -> None:
    indexes = [entry.index for entry in contents.entries]
    terms = [entry.term for entry in contents.entries]
    assert indexes == list(range(contents.snapshot.index + 1, contents.last_index + 1))
    assert terms == sorted(terms)
    assert contents.hard_state.commit <= contents.last_index


def check_continuation(disk: MemoryDisk, contents: reader.LogContents) -> None:
    entry = Entry(0, (1 << 64) - 1, contents.last_index + 1, b"next")
    writer = LogWriter.resume(disk, "wal", contents, SECTOR_BYTES)
    writer.append([entry])
    writer.write()
    again = reader.read_log(disk, "wal", contents.snapshot)
    assert again.entries == [*contents.entries, entry]
    assert again.hard_state == contents.hard_state
    assert not again.torn


def seeds() -> Iterator[bytes]:
    disk = MemoryDisk()
    writer = LogWriter.create(disk, "wal", METADATA, SECTOR_BYTES)
    snapshot = SnapshotRecord(2, 1, ConfState((1, 2), (3,)))
    for entries, state, saved in [
        ([Entry(1, 1, 1, b""), Entry(0, 1, 2, b"a"), Entry(0, 1, 3, b"b")], (1, 1, 1), None),
        ([Entry(0, 2, 3, b"c" * 300)], (2, 2, 3), snapshot),
        ([Entry(0, 2, 4, b"d")], (2, 2, 4), None),
    ]:
        if writer.is_full:
            writer.cut()
        writer.append(entries, HardState(*state), saved)
        writer.write()
        writer.sync()
        parts = [
            bytes([kind]) + data
            for name in disk.list("wal")
            for kind, _, data in SegmentScan(disk, f"wal/{name}", None, is_last=True).records()
        ]
        for kind in (INTACT, FLIPPED, CUT, ZEROED):
            yield HEADER.pack(0, 0, kind, 0, 160, 1) + join(parts[1:])
            yield HEADER.pack(2, 1, kind, 0, 60, 1) + join(parts[1:])
