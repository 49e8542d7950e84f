"""A fast disk is synced on the event loop and a slow one is not, whatever the load."""

from __future__ import annotations

import pytest

from trioetcd.actors.wal.sync_policy import (
    LARGE_GROUP_BYTES,
    PROBE_EVERY,
    SMALL_GROUP_ENTRIES,
    FsyncPolicy,
)

SWITCH_INTERVAL = 0.005  # what a busy event loop makes a thread wait for the interpreter lock


MANY = 100  # entries in a group


def run(
    pace: FsyncPolicy,
    count: int,
    disk_seconds: float,
    lock_seconds: float = 0.0,
    entries: int = MANY,
    size: int = 0,
) -> float:
    """The part of `count` fdatasyncs that ran on the event loop."""
    inline_count = 0
    for _ in range(count):
        inline = pace.next_is_inline(entries, size)
        inline_count += inline
        pace.note(disk_seconds + (0.0 if inline else lock_seconds), inline=inline)
    return inline_count / count


def test_the_first_runs_on_the_worker():
    assert not FsyncPolicy().next_is_inline(MANY, 0)
    assert not FsyncPolicy().next_is_inline(1, 0)


def test_a_fast_disk_is_soon_synced_on_the_event_loop():
    pace = FsyncPolicy()
    run(pace, 30, 0.00013)
    assert run(pace, 1000, 0.00013) == 1.0


def test_a_fast_disk_is_known_after_a_few_syncs_under_load():
    pace = FsyncPolicy()
    run(pace, 10, 0.0003, lock_seconds=SWITCH_INTERVAL)
    assert run(pace, 100, 0.0003, lock_seconds=SWITCH_INTERVAL) == 1.0


def test_a_fast_disk_is_known_under_load_too():
    pace = FsyncPolicy()
    run(pace, 20 * PROBE_EVERY, 0.00013, lock_seconds=SWITCH_INTERVAL)
    assert run(pace, 1000, 0.00013, lock_seconds=SWITCH_INTERVAL) == 1.0


@pytest.mark.parametrize("disk_seconds", [0.001, 0.004, 0.015])
def test_a_slow_disk_holds_the_event_loop_up_only_to_see(disk_seconds: float):
    pace = FsyncPolicy()
    run(pace, 1000, 0.0001)
    run(pace, 30, disk_seconds)  # it was fast, and has become slow
    assert run(pace, 100 * PROBE_EVERY, disk_seconds) == 1 / PROBE_EVERY


def test_a_very_slow_disk_never_holds_it_up():
    pace = FsyncPolicy()
    run(pace, 3, 0.1)
    assert run(pace, 1000, 0.1) == 0.0


@pytest.mark.parametrize("entries", [1, MANY])
def test_a_fast_disk_that_becomes_very_slow_holds_it_up_once(entries: int):
    pace = FsyncPolicy()
    run(pace, 1000, 0.0001)
    assert run(pace, 1000, 1.0, entries=entries) == 1 / 1000


def test_a_disk_that_hiccups_is_still_fast():
    """The next one runs on the thread, to be sure."""
    pace = FsyncPolicy()
    run(pace, 100, 0.00013)
    for _ in range(50):
        pace.note(0.3, inline=True)
        assert run(pace, 20, 0.00013) == 19 / 20


def test_a_disk_that_has_become_fast_is_found_out():
    pace = FsyncPolicy()
    run(pace, 500, 0.015)
    run(pace, 20 * PROBE_EVERY, 0.0002)
    assert run(pace, 100, 0.0002) == 1.0


def test_small_groups_are_synced_on_the_event_loop_of_a_medium_disk_too():
    pace = FsyncPolicy()
    run(pace, 20 * PROBE_EVERY, 0.002)
    assert run(pace, 10 * PROBE_EVERY, 0.002) == 1 / PROBE_EVERY
    assert run(pace, 1000, 0.002, entries=SMALL_GROUP_ENTRIES) == 1.0
    run(pace, 100, 0.015, entries=1)
    assert run(pace, 10 * PROBE_EVERY, 0.015, entries=1) == 1 / PROBE_EVERY


def test_large_groups_never_hold_it_up():
    pace = FsyncPolicy()
    run(pace, 1000, 0.0001)
    assert run(pace, 1000, 0.0004, entries=1, size=LARGE_GROUP_BYTES) == 0.0
    assert run(pace, 1, 0.0001) == 1.0


@pytest.mark.parametrize(("disk_seconds", "is_hidden"), [(0.002, True), (0.004, False)])
def test_a_sync_that_applying_its_group_hides_stays_on_the_event_loop(disk_seconds, is_hidden):
    pace = FsyncPolicy()
    run(pace, 20 * PROBE_EVERY, disk_seconds)
    assert pace.is_inline(2000, 0, meanwhile=True) == is_hidden
    assert not pace.is_inline(2000, 0)
    assert not pace.is_inline(MANY, 0, meanwhile=True)
