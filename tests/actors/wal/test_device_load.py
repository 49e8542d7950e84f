"""The load of a disk, as the kernel counts it."""

import os
from pathlib import Path

import pytest

from trioetcd.actors.wal.disk import BUSY_REQUESTS, BUSY_SECTORS, DeviceLoad


def statistics(written: int, in_flight: int, discarded: int = 0) -> bytes:
    fields = written // 8, written, in_flight, discarded
    return b"9 0 72 5 %d 0 %d 8 %d 10 11 3 0 %d 12 0 0\n" % fields


def test_a_disk_is_busy_when_much_was_written_or_is_waiting_or_was_deleted(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    counted = tmp_path / "stat"
    counted.write_bytes(statistics(1000, 0))
    opened = os.open(counted, os.O_RDONLY)
    monkeypatch.setattr(os, "open", lambda *_: opened)
    load = DeviceLoad(str(tmp_path))
    for written, in_flight, is_busy in (
        (1000, 0, False),
        (1000 + BUSY_SECTORS, 0, False),
        (1001 + 2 * BUSY_SECTORS, 0, True),
        (1001 + 2 * BUSY_SECTORS, 0, False),
        (1001 + 2 * BUSY_SECTORS, BUSY_REQUESTS, True),
    ):
        counted.write_bytes(statistics(written, in_flight))
        assert load.is_busy() == is_busy
    assert load.is_busy()
    counted.write_bytes(statistics(written, 0, BUSY_SECTORS + 1))
    assert load.is_busy()
    assert not load.is_busy()
    counted.write_bytes(b"9 0 72 5 1 0 8 8 0 10 11\n")  # Linux before 4.18
    assert not load.is_busy()
    load.close()


def test_a_disk_without_statistics_is_never_busy(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr(os, "major", lambda _: 999_999)
    load = DeviceLoad(str(tmp_path))
    assert not load.is_busy()
    load.close()
