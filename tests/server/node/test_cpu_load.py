"""The time that a thread waits for a processor, as the kernel counts it."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from trioetcd.server.node.seams import CPULoad


def test_cpus_are_busy_when_the_thread_had_to_wait_for_them(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
):
    counted = tmp_path / "schedstat"
    counted.write_bytes(b"1000000 5000000 7\n")
    opened = os.open(counted, os.O_RDONLY)
    monkeypatch.setattr(os, "open", lambda *_: opened)
    load = CPULoad()
    for ran, waited, is_busy in (
        (2_000_000, 5_400_000, False),
        (2_000_000, 5_400_000, False),
        (3_000_000, 6_000_000, True),
        (4_000_000, 6_100_000, False),
    ):
        counted.write_bytes(b"%d %d 9\n" % (ran, waited))
        assert load.is_busy() == is_busy
    load.close()


def test_where_the_system_does_not_tell_no_cpu_is_busy(monkeypatch: pytest.MonkeyPatch):
    def fail(*_: object) -> int:
        raise FileNotFoundError

    monkeypatch.setattr(os, "open", fail)
    load = CPULoad()
    assert not load.is_busy()
    load.close()
