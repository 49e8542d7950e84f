"""A fast disk is synced on the event loop and a slow one is not, whatever the load."""

import itertools

import pytest

from trioetcd.actors.raft.core.ready import Write
from trioetcd.actors.raft.types import Entry
from trioetcd.actors.wal.sync_policy import (
    LARGE_GROUP_BYTES,
    SAMPLE_EVERY,
    SyncPolicy,
)

SWITCH_INTERVAL = 0.005  # what a busy event loop makes a thread wait for the interpreter lock


MANY = 100  # entries in a group


CLOCK = itertools.count(step=100.0)  # syncs are so far apart that every stall is over


def new_policy() -> SyncPolicy:
    return SyncPolicy(is_disk_busy=lambda: False)


def run(
    policy: SyncPolicy,
    count: int,
    disk_seconds: float,
    lock_seconds: float = 0.0,
    entries: int = MANY,
    size: int = 0,
) -> float:
    """The part of `count` fdatasyncs that ran on the event loop."""
    inline_count = 0
    group = [Write(1, None, [Entry(0, 1, 1, bytes(size))] * entries, None)]
    for _ in range(count):
        inline = policy.is_inline(group, now := next(CLOCK))
        inline_count += inline
        policy.synced(disk_seconds + (0.0 if inline else lock_seconds), now, inline=inline)
    return inline_count / count


def test_the_first_runs_on_the_executor():
    assert run(new_policy(), 1, 0.0001) == 0
    assert run(new_policy(), 1, 0.0001, entries=1) == 0


def test_a_fast_disk_is_soon_synced_on_the_event_loop():
    policy = new_policy()
    run(policy, 30, 0.00013)
    assert run(policy, 1000, 0.00013) == 1.0


def test_a_fast_disk_is_known_after_a_few_syncs_under_load():
    policy = new_policy()
    run(policy, 10, 0.0003, lock_seconds=SWITCH_INTERVAL)
    assert run(policy, 100, 0.0003, lock_seconds=SWITCH_INTERVAL) == 1.0


def test_a_fast_disk_is_known_under_load_too():
    policy = new_policy()
    run(policy, 20 * SAMPLE_EVERY, 0.00013, lock_seconds=SWITCH_INTERVAL)
    assert run(policy, 1000, 0.00013, lock_seconds=SWITCH_INTERVAL) == 1.0


@pytest.mark.parametrize("disk_seconds", [0.0015, 0.002, 0.004, 0.015])
@pytest.mark.parametrize("entries", [1, MANY])
def test_a_slow_disk_blocks_the_event_loop_only_to_be_measured(disk_seconds: float, entries: int):
    policy = new_policy()
    run(policy, 1000, 0.0001)
    run(policy, 30, disk_seconds)  # it was fast, and has become slow
    assert run(policy, 100 * SAMPLE_EVERY, disk_seconds, entries=entries) == 1 / SAMPLE_EVERY


def test_a_very_slow_disk_never_blocks_the_event_loop():
    policy = new_policy()
    run(policy, 3, 0.1)
    assert run(policy, 1000, 0.1) == 0.0


@pytest.mark.parametrize("entries", [1, MANY])
def test_a_fast_disk_that_becomes_very_slow_blocks_the_event_loop_once(entries: int):
    policy = new_policy()
    run(policy, 1000, 0.0001)
    assert run(policy, 1000, 1.0, entries=entries) == 1 / 1000


def test_a_disk_that_hiccups_is_still_fast():
    """The next one runs on the thread, to be sure."""
    policy = new_policy()
    run(policy, 100, 0.00013)
    for _ in range(50):
        policy.synced(0.3, next(CLOCK), inline=True)
        assert run(policy, 20, 0.00013) == 19 / 20


def test_a_disk_that_has_become_fast_is_found_out():
    policy = new_policy()
    run(policy, 500, 0.015)
    run(policy, 20 * SAMPLE_EVERY, 0.0002)
    assert run(policy, 100, 0.0002) == 1.0


def test_large_groups_never_block_the_event_loop():
    policy = new_policy()
    run(policy, 1000, 0.0001)
    assert run(policy, 1000, 0.0004, entries=1, size=LARGE_GROUP_BYTES) == 0.0
    assert run(policy, 1, 0.0001) == 1.0
