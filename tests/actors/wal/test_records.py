"""The bytes of the log are etcd's."""

import random

import google_crc32c
import pytest

from tests.actors.wal.golden import ETCD_3_4_23, ETCD_3_5_1
from tests.actors.wal.logs import encode_again
from trioetcd.actors.raft.types import ConfState, Entry, HardState
from trioetcd.actors.wal.records import (
    Encoder,
    SnapshotRecord,
    parse_entry,
    parse_record,
    parse_snapshot,
    stated_size,
)
from trioetcd.actors.wal.segments import SegmentScan
from trioetcd.testing.disk import SimulatedDisk
from trioetcd.wire.pb import raftpb, walpb


@pytest.mark.parametrize("golden", [ETCD_3_4_23, ETCD_3_5_1])
def test_what_etcd_wrote_is_read_and_written_again_byte_for_byte(disk: SimulatedDisk, golden: str):
    frames = [bytes.fromhex(line) for line in golden.split()]
    disk.poke("segment", b"".join(frames) + bytes(512))
    scan = SegmentScan(disk, "segment", None, is_last=True)
    encoder = Encoder()
    assert [encode_again(record, encoder) for record in scan.records()] == frames
    assert scan.offset == len(b"".join(frames))
    assert not scan.torn


def test_a_snapshot_record_has_the_configuration_from_etcd_3_5_on():
    """As 3.4.23 and 3.5.1 wrote them at index 6; without the checksum, which chains."""
    old = SnapshotRecord(6, 2)
    new = SnapshotRecord(6, 2, ConfState(voters=(3319814642761637952,)))
    assert parse_record(Encoder().snapshot(old)[8:22]).data.hex() == "08061002"
    expected = "080610021a0c08c0c0caafc1ba96892e2800"
    assert parse_record(Encoder().snapshot(new)[8:36]).data.hex() == expected
    assert parse_snapshot(bytes.fromhex(expected)) == new
    assert parse_snapshot(bytes.fromhex("08061002")) == old


@pytest.mark.parametrize("seed", range(20))
def test_entries_are_encoded_as_by_protobuf(seed: int):
    rng = random.Random(seed)
    entries = [
        Entry(
            rng.randrange(3),
            rng.choice((0, 1, rng.getrandbits(14), rng.getrandbits(64))),
            rng.choice((1, rng.getrandbits(14), rng.getrandbits(40), rng.getrandbits(64))),
            rng.randbytes(rng.choice((0, 1, 127, 128, 300, 20_000))),
        )
        for _ in range(50)
    ]
    encoder = Encoder(crc := rng.getrandbits(rng.randrange(1, 33)))
    pieces: list[bytes] = []
    encoder.entries(entries, pieces)
    data = b"".join(pieces)
    for entry in entries:
        kind, term, index, content = entry
        message = raftpb.Entry(
            Type=raftpb.EntryType.ValueType(kind), Term=term, Index=index, Data=content or None
        )
        payload = message.SerializeToString()
        crc = google_crc32c.extend(crc, payload)
        record = walpb.Record(type=2, crc=crc, data=payload).SerializeToString()
        size = int.from_bytes(data[:7], "little")
        assert data[8 : 8 + size] == record
        assert data[7] == (0x80 | -size % 8 if size % 8 else 0)
        assert stated_size(data[8:32]) == size
        assert parse_entry(payload) == entry
        padded = 8 + size + -size % 8
        assert not any(data[8 + size : padded])
        data = data[padded:]
    assert data == b""
    assert encoder.crc == crc


def test_a_hard_state_is_written_with_its_zeros():
    assert parse_record(Encoder().state(HardState())[8:24]).data == bytes((8, 0, 16, 0, 24, 0))


@pytest.mark.parametrize("start", [b"", b"\x08", b"\x08\x02\x10\xff", b"\x0a\x02", b"\x08\x02\x1a"])
def test_the_size_of_a_record_is_read_from_its_first_bytes(start: bytes):
    with pytest.raises(ValueError, match=r"."):
        stated_size(start)
