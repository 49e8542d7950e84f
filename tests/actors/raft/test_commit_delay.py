"""When a leader sends a new commit index."""

import math

from trioetcd.actors.raft.core.replication import IDLE_DELAYS, CommitDelay

DELAY = 0.001


def test_without_a_delay_nothing_waits():
    delay = CommitDelay(0)
    delay.committed(1.0)
    assert not delay.is_delaying


def test_a_commit_index_is_sent_with_entries_or_alone_after_the_delay():
    delay = CommitDelay(DELAY)
    delay.committed(1.0)
    delay.committed(1.0005)  # the delay counts from the first
    assert delay.send_at == 1.0 + DELAY
    delay.appended(1.0006)
    assert delay.send_at == math.inf
    delay.committed(2.0)
    delay.wake(2.0 + DELAY / 2)
    assert delay.is_delaying
    delay.wake(2.0 + DELAY)
    assert not delay.is_delaying


def after_a_pause(seconds: float) -> CommitDelay:
    """Entries were appended so long after the last ones were committed, and are committed now."""
    delay = CommitDelay(DELAY)
    delay.committed(1.0)
    delay.wake(1.0 + DELAY)
    delay.appended(1.0 + seconds)
    delay.committed(2.0)
    return delay


def test_the_commit_index_of_rare_writes_is_sent_with_the_last_acknowledgement():
    delay = after_a_pause(IDLE_DELAYS * DELAY)
    delay.all_acknowledged()
    assert not delay.is_delaying


def test_entries_are_expected_where_they_follow_closely():
    """Also if the last ones came too late to take the delay along."""
    for seconds in (DELAY / 2, 2 * DELAY):
        delay = after_a_pause(seconds)
        delay.all_acknowledged()
        assert delay.is_delaying


def test_entries_before_the_next_commit_say_nothing_about_pauses():
    delay = after_a_pause(IDLE_DELAYS * DELAY)
    delay.appended(2.0 + DELAY)
    delay.appended(3.0)
    delay.committed(3.1)
    delay.all_acknowledged()
    assert delay.is_delaying
