"""Syncs of files; `tests/test_disk_errors.py` tests what happens when they fail."""

from __future__ import annotations

import pytest

from trioetcd.wire.support import durable_files, portability


@pytest.mark.parametrize("size", [1, 2 * durable_files.SYNC_PART_BYTES])
def test_a_sync_in_parts_ends_with_a_sync_of_the_whole_file(size: int, tmp_path, monkeypatch):
    synced: list[int] = []
    monkeypatch.setattr(portability, "sync_file", synced.append)
    with (tmp_path / "file").open("w+b") as file:
        file.truncate(size)
        durable_files.sync_large_file(file.fileno())
        assert synced == [file.fileno()]
