"""What the reader makes of given sequences of records, including those that no member writes.

A log is written as words.  `e3:1` is entry 3 of term 1, and `s3:1` the record of a snapshot there.
`c3:1` is a hard state with that commit index and term, and `C3:1` is one as etcd writes it.  `m`
and `M` are the metadata of two members, `!` damages a record, and `|` begins a segment.
"""

import errno
import random
from types import SimpleNamespace

import pytest

from tests.actors.wal.logs import DIRECTORY, METADATA, entry
from trioetcd.actors.raft.types import HardState
from trioetcd.actors.wal import reader, segments
from trioetcd.actors.wal.disk import write_file
from trioetcd.actors.wal.log_end import LogEnd, write_end
from trioetcd.actors.wal.records import Encoder, Kind, SnapshotRecord, frame
from trioetcd.actors.wal.remainder import Remainder
from trioetcd.actors.wal.segments import (
    SECTOR_BYTES,
    LogCorrupt,
    Segment,
    SegmentsBroken,
    contiguous_tail,
    segments_after,
)
from trioetcd.testing.disk import SimulatedDisk

FIRST = f"{DIRECTORY}/{Segment(0, 0).name}"


def position(text: str) -> SnapshotRecord:
    return SnapshotRecord(*map(int, text.split(":")))


def encoded(encoder: Encoder, word: str) -> bytes:
    if word[0] == "!":
        data = bytearray(encoded(encoder, word[1:]))
        data[11] ^= 1  # in the checksum
        return bytes(data)
    if word in "mM":
        return encoder.record(Kind.METADATA, METADATA if word == "m" else b"other")
    index, term, _ = record = position(word[1:])
    if word[0] == "e":
        encoder.entries([entry(index, term, b"data")], parts := [])
        return b"".join(parts)
    if word[0] == "s":
        return encoder.snapshot(record)
    return encoder.state(HardState(term, 1, index), 8 if word[0] == "c" else None)


def disk_with(words: str) -> SimulatedDisk:
    disk, encoder = SimulatedDisk(random.Random(1)), Encoder()
    disk.mkdir("member")
    disk.mkdir(DIRECTORY)
    for number, segment in enumerate(words.split("|")):
        frames = [encoder.crc_record(), *(encoded(encoder, word) for word in segment.split())]
        path = f"{DIRECTORY}/{Segment(number, 100 * number).name}"
        write_file(disk, path, f"{path}.tmp", frames)
    return disk


def terms(contents: reader.LogContents | None) -> str | None:
    return contents and " ".join(str(one.term) for one in contents.entries)


@pytest.mark.parametrize(
    ("words", "start", "expected"),
    [
        ("m", "0:0", ""),
        ("m e1:0 s0:0", "0:0", "0"),
        ("m e1:1 e2:1 e3:1 c1:1 e2:2", "0:0", "1 2"),
        ("m e1:1 e2:2 c2:2 e1:1 e2:2", "0:0", "1 2"),
        ("m e1:1 c2:1 | m e2:1", "0:0", "1 1"),
        ("m e1:1 e2:1 e3:2 s2:1 c3:2", "2:1", "2"),  # its own snapshot
        ("m e1:1 e2:1 e3:1 s2:3", "2:3", ""),  # a leader's snapshot
        ("m e1:1 e3:1 s2:1", "2:1", ""),
        ("m e2:1 s1:1", "1:1", ""),
        ("m s2:3 e3:3 s2:3", "2:3", "3"),
        ("m e1:1 e2:1 e3:1 e2:2 s2:2", "2:2", ""),
        ("m s1:1 s2:1 e3:2 e4:3 e5:4 s4:3 c5:4", "2:1", "2 3 4"),
        ("m e1:1 e2:1 c1:1 s2:5 s9:5", "0:0", "1 1"),  # interrupted installations
    ],
)
def test_a_possible_log_is_read(words, start, expected):
    contents = reader.read_log(disk_with(words), DIRECTORY, start := position(start))
    assert (terms(contents), contents.metadata, contents.torn) == (expected, METADATA, False)
    assert contents.last_index == start.index + len(expected.split())
    recorded = [position(word[1:]) for word in words.split() if word[0] == "s"]
    assert contents.later_snapshots == [one for one in recorded if one.index > start.index]


@pytest.mark.parametrize(
    ("words", "start"),
    [
        ("e1:1", "0:0"),
        ("m | M", "0:0"),
        ("m e1:1 e3:1", "0:0"),
        ("m e1:1 e2:1 e3:3 e4:2", "0:0"),
        ("m s2:3 e3:2", "2:3"),
        ("m e1:1 e2:1 c2:1 e2:2", "0:0"),
        ("m c0:2 c0:1", "0:0"),
        ("m e1:1 c1:1 c0:1", "0:0"),
        ("m s2:1 e3:1 c4:1", "2:1"),
        ("m s2:1", "2:2"),
        ("m e1:1 e2:1 s9:2 s2:2 c2:2", "0:0"),
        ("m !e1:1", "0:0"),
    ],
)
def test_an_impossible_log_is_corrupt(words, start):
    with pytest.raises(LogCorrupt) as raised:
        reader.read_log(disk_with(words), DIRECTORY, position(start))
    assert raised.value.path in str(raised.value)
    assert "None" not in str(raised.value)


@pytest.mark.parametrize("start", ["1:1", "2:1"])
def test_a_snapshot_without_its_record_is_unknown_and_no_damage(start):
    with pytest.raises(reader.SnapshotUnknown):
        reader.read_log(disk_with("m e1:1 c9:1"), DIRECTORY, position(start))


@pytest.mark.parametrize(
    ("words", "expected"),
    [
        ("m !e1:1 e2:1 e3:1 e4:1 e5:2 c5:2", "2"),
        ("m !e1:1 e2:1 e3:1 e4:1 c4:1", ""),
        ("m !e3:1 e4:1 e5:2 c4:2", "2"),
        ("m !e1:1 !e2:1 !e3:1 e4:1 e5:2 c4:2", "2"),
        ("m !e1:1 | m !e2:1 | m e4:1 c4:1", ""),
        ("m !e1:1 | m e4:1 | m c4:1", ""),
        ("m !e1:1 e2:1 e3:1 e4:2 c4:2", None),  # the applied entry is not of this log
        ("m c0:1 !e1:1 e2:1 e3:1 e4:1", None),  # the vote may be lost
        ("m !e1:1 e2:1 e3:1 c3:1", None),
        ("m !e1:1 e2:1 e3:1 e4:1 c5:1", None),
        ("m !e4:1 e5:1 e6:1 c4:1", None),
        ("m e4:1 c4:1 !e5:1", None),
        ("m !e1:1 | e4:1 c4:1 M", None),
    ],
)
def test_the_records_behind_damage_are_used_only_if_they_continue_the_database(words, expected):
    contents = reader.read_past_damage(disk_with(words), DIRECTORY, METADATA, position("4:1"))
    assert terms(contents) == expected
    if contents:
        assert (contents.metadata, len(contents.segments)) == (METADATA, words.count("|") + 1)


def test_metadata_and_snapshots_are_found_in_a_damaged_log_with_the_newest_first():
    disk = disk_with("M s1:1 s2:1 !e3:1 s3:1 | m s5:1 | !m")
    assert reader.read_metadata(disk, DIRECTORY) == METADATA
    assert [one.index for one in reader.snapshot_records(disk, DIRECTORY)] == [5, 2, 1]
    assert reader.read_metadata(disk_with("!m"), DIRECTORY) is None


@pytest.mark.parametrize("recent_bytes", [0, 7, 8, 20, 100])
def test_only_the_data_of_older_applied_entries_are_left_out(recent_bytes, monkeypatch):
    monkeypatch.setattr(reader, "RECENT_BYTES", recent_bytes)
    disk = disk_with("m s2:1 e3:1 e4:1 e5:1 e6:1 e4:2 e5:2 e6:2 e7:2 e8:2 e9:2")
    for applied in range(12):
        contents = reader.read_log(disk, DIRECTORY, position("2:1"), applied)
        omitted = max(min(applied, 9) - 2 - recent_bytes // 4, 0)
        assert contents.omitted == omitted
        assert [one.data for one in contents.entries] == [b""] * omitted + [b"data"] * (7 - omitted)


@pytest.mark.parametrize("later", ["", "| m"])
def test_a_cut_at_any_byte_is_a_torn_end_only_in_the_last_segment(later):
    disk = disk_with(f"m e1:1 e2:1 {later}")
    whole, end = disk.peek(FIRST), len(disk_with("m e1:1").peek(FIRST))
    for size in (0, *range(end, len(whole))):
        disk.poke(FIRST, whole[:size])
        if later or not size:
            with pytest.raises(LogCorrupt) as raised:
                reader.read_log(disk, DIRECTORY, position("0:0"))
            assert (raised.value.path, raised.value.offset) == (FIRST, min(size, end))
        else:
            contents = reader.read_log(disk, DIRECTORY, position("0:0"))
            assert (terms(contents), contents.end, contents.torn) == ("1", end, size > end)
            assert contents.cut_off == whole[end:size]


@pytest.mark.parametrize("word", ["e2:1", "c1:1", "s1:1", "m"])
def test_no_flipped_bit_in_the_length_of_a_record_passes_for_a_torn_end(word):
    disk = disk_with(f"m e1:1 {word}")
    whole, start = disk.peek(FIRST) + bytes(2 * SECTOR_BYTES), len(disk_with("m e1:1").peek(FIRST))
    length = int.from_bytes(whole[start : start + 8], "little")
    for wrong in (0, *(length ^ 1 << bit for bit in range(64))):
        disk.poke(FIRST, whole[:start] + wrong.to_bytes(8, "little") + whole[start + 8 :])
        with pytest.raises(LogCorrupt) as raised:
            reader.read_log(disk, DIRECTORY, position("0:0"))
        assert raised.value.offset == start


@pytest.mark.parametrize(
    ("before", "commit", "synced", "is_damage"),
    [
        ("c", 9, lambda hole, own: hole, False),
        ("C", 9, lambda hole, own: hole, False),
        ("c", 1, lambda hole, own: hole + 1, True),
        ("c", 1, lambda hole, own: own, True),
        ("c", 1, lambda hole, own: own + 1, False),  # a record within a client's value
        ("c", 9, lambda hole, own: None, False),  # likewise
        ("C", 1, lambda hole, own: None, False),
        ("C", 2, lambda hole, own: None, True),
    ],
)
def test_a_hole_is_damage_if_a_hard_state_behind_any_debris_proves_a_sync(
    before, commit, synced, is_damage
):
    disk, encoder = disk_with(f"m e1:1 {before}1:1"), Encoder()
    hole = len(whole := disk.peek(FIRST))
    proof = encoder.state(HardState(1, 1, 9), hole + 1)
    debris = [
        b"\1" + proof + bytes(7),  # not aligned
        encoder.record(Kind.ENTRY, bytes(9999))[:24],
        frame(b"\x08\x03\x10\xff"),
        encoder.record(Kind.STATE, b"\x08\xff"),
        encoded(encoder, "e9:1"),
    ]
    whole = whole.ljust(SECTOR_BYTES, b"\0") + b"".join(debris)
    state = encoder.state(HardState(1, 1, commit), synced(hole, len(whole)))
    disk.poke(FIRST, whole + state + bytes(SECTOR_BYTES))
    if is_damage:
        with pytest.raises(LogCorrupt):
            reader.read_log(disk, DIRECTORY, position("0:0"))
    else:
        assert reader.read_log(disk, DIRECTORY, position("0:0")).end == hole


@pytest.mark.parametrize("zeros", [0, 100])
def test_frames_of_every_padding_are_found_up_to_the_end_of_the_file(zeros):
    disk, encoder = disk_with(""), Encoder()
    for size in range(1, 9):
        record = encoder.record(Kind.ENTRY, b"x" * size + bytes(9))
        disk.poke(FIRST, bytes(16) + record + bytes(zeros))
        assert [one[:2] for one in Remainder(disk, FIRST, 16).frames()] == [(16, 16 + len(record))]


def test_only_a_gap_among_the_needed_segments_matters():
    found = [Segment(number, 10 * number) for number in (1, 3, 4, 6, 7)]
    assert contiguous_tail(found[:3]) == found[1:3]
    assert [segments_after(found, index) for index in (60, 69, 70)] == [
        found[3:],
        found[3:],
        found[4:],
    ]
    with pytest.raises(SegmentsBroken, match=f"{found[2].name}.*{found[3].name}"):
        segments_after(found, 59)
    with pytest.raises(SegmentsBroken):
        segments_after(found[3:], 59)


def test_only_the_very_beginning_of_a_later_segment_marks_an_abandoned_log():
    ends = [LogEnd(sequence, offset) for sequence in range(3) for offset in range(2)]
    assert [end for end in ends if end.is_abandonment] == [(1, 0), (2, 0)]


def test_the_recorded_end_has_a_fixed_format_and_is_overwritten_without_a_new_file(monkeypatch):
    disk = disk_with("m")
    write_end(disk, "member/end", b"id", LogEnd(1, 1))
    monkeypatch.setattr(disk, "rename", None)
    write_end(disk, "member/end", b"id", LogEnd(2, 3))
    assert disk.peek("member/end").hex() == "0200000000000000" + "0300000000000000" + "9337f585"


def test_the_names_of_segments_are_hexadecimal():
    assert segments.segments([Segment(26, 27).name, "0.tmp"]) == [Segment(26, 27)]


def test_a_segment_must_end_with_its_records_and_continue_its_predecessor():
    for number, change in (
        (0, lambda data: data + bytes(SECTOR_BYTES) + b"\1"),
        (1, lambda data: Encoder(5).crc_record()),
        (1, lambda data: data[:8]),
        (1, lambda data: b""),
    ):
        disk, path = disk_with("m | m"), f"{DIRECTORY}/{Segment(number, 100 * number).name}"
        disk.poke(path, change(disk.peek(path)))
        with pytest.raises(LogCorrupt) as raised:
            reader.read_log(disk, DIRECTORY, position("0:0"))
        assert raised.value.path == path
    with pytest.raises(LogCorrupt, match=Segment(1, 100).name):
        reader.read_log(disk_with("m | !m"), DIRECTORY, position("0:0"))


@pytest.mark.parametrize("chunk_bytes", [1, 100, 1 << 20])
def test_a_record_is_torn_wherever_a_missing_sector_meets_it(chunk_bytes, monkeypatch):
    monkeypatch.setattr(segments, "CHUNK_BYTES", chunk_bytes)
    disk = disk_with("")
    for size in range(360, 440, 8):
        frames = [(encoder := Encoder()).crc_record(), encoded(encoder, "m")]
        encoder.entries([entry(1, 1, b"x" * size), entry(2, 1, b"x" * 1500)], frames)
        for at in (SECTOR_BYTES, 2 * SECTOR_BYTES):
            torn = bytearray(b"".join(frames))
            torn[at : at + SECTOR_BYTES] = bytes(SECTOR_BYTES)
            disk.poke(FIRST, bytes(torn))
            assert reader.read_log(disk, DIRECTORY, position("0:0")).last_index <= 1


@pytest.mark.parametrize(("number", "error"), [(errno.EIO, LogCorrupt), (errno.ENOMEM, OSError)])
def test_only_an_unreadable_sector_is_damage_and_the_file_is_closed(number, error, monkeypatch):
    def read(offset: int, count: int) -> bytes:
        raise OSError(number, "cannot read")

    disk, closed = disk_with("m"), []
    file = SimpleNamespace(size=64, read=read, close=lambda: closed.append(True))
    monkeypatch.setattr(disk, "open", lambda path: file)
    with pytest.raises(error):
        reader.read_log(disk, DIRECTORY, position("0:0"))
    assert closed == [True]
    if error is LogCorrupt:
        assert reader.read_past_damage(disk, DIRECTORY, METADATA, position("0:0")) is None


def test_intact_records_take_the_fast_path_in_every_chunk(monkeypatch):
    disk, encoder, slow, check = disk_with(""), Encoder(), [], segments.SegmentScan._check
    frames = [encoder.crc_record(), encoded(encoder, "m")]
    encoder.entries([entry(index, 1, b"x" * index) for index in range(1, 40)], frames)
    disk.poke(FIRST, b"".join(frames) + bytes(100))
    monkeypatch.setattr(segments, "CHUNK_BYTES", 1500)
    monkeypatch.setattr(
        segments.SegmentScan, "_check", lambda *args: slow.append(1) or check(*args)
    )
    contents = reader.read_log(disk, DIRECTORY, position("0:0"))
    assert (contents.last_index, contents.cut_off, len(slow)) == (39, b"", 2)


def test_a_remainder_leaves_out_the_preallocated_zeros():
    disk = disk_with("")
    disk.poke(FIRST, bytes(104) + b"\1" + b"X" * 31 + bytes(999))
    assert Remainder(disk, FIRST, 104).data == b"\1" + b"X" * 31 + bytes(16)


def scanned(data: bytes) -> int | None:
    """The number of records in a last segment with these bytes, or None if it is corrupt."""
    (disk := disk_with("")).poke(FIRST, data)
    try:
        return len(list(segments.SegmentScan(disk, FIRST, None, is_last=True).records()))
    except LogCorrupt:
        return None


def test_damage_in_a_record_that_ends_exactly_with_its_sector_is_no_torn_end():
    start = Encoder().crc_record()
    records = (Encoder().record(Kind.ENTRY, b"x" * size) for size in range(470, 490))
    whole = next(start + one for one in records if len(start + one) == SECTOR_BYTES and one[-1])
    assert [scanned(whole), scanned(start + bytes(64))] == [2, 1]
    for at, mask in ((1, 4), (7, 0x80), (8, 7), (99, 1)):  # the length, its flag, a tag, the data
        damaged = bytearray(whole)
        damaged[len(start) + at] ^= mask
        assert scanned(bytes(damaged)) is None
    assert [scanned(whole[: len(start) + 8] + b"?" * size) for size in (23, 24)] == [1, None]


def test_neither_a_cut_frame_nor_the_damaged_record_vouches_for_anything():
    disk, damaged = disk_with("m e1:1 e2:1"), len(Encoder().crc_record())
    assert Remainder(disk, FIRST, damaged).next_intact()[0] == len(disk_with("m e1:1").peek(FIRST))
    disk.poke(FIRST, frame(b"\x08\x03\x10\x01" + bytes(20))[:12])
    assert list(Remainder(disk, FIRST, 0).frames()) == []


def test_no_data_are_left_out_behind_damage(monkeypatch):
    monkeypatch.setattr(reader, "RECENT_BYTES", 0)
    contents = reader.read_past_damage(
        disk_with("!m m e1:1 c1:1"), DIRECTORY, METADATA, position("0:0")
    )
    assert contents.entries == [entry(1, 1, b"data")]
