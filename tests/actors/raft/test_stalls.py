"""A leader that makes no progress hands over, but only to a member that would do better."""

import pytest

from tests.actors.raft.messages import add, commit, just_elected, led_in_term_8
from trioetcd.actors.raft.core.leader import (
    STUCK_APPLY_TIMEOUTS,
    STUCK_COMMIT_TIMEOUTS,
    STUCK_DISK_TIMEOUTS,
    STUCK_SEND_TIMEOUTS,
)
from trioetcd.actors.raft.types import IDLE, ConfState, Message, MessageType

LEARNER = 9
START = 4  # the last index that all members have applied


class Leadership:
    """A leader whose disk, applier and followers do only what a test says."""

    def __init__(self, voters: int = 3, **settings) -> None:
        cluster = led_in_term_8(voters, learners=[LEARNER], check_quorum=False, **settings)
        commit(cluster, b"a", b"b", b"c")
        self.raft, self.now = cluster[1], cluster.now

    def append(self, *stored_by: int) -> int:
        """Append an entry, and return the receipt of its write."""
        index = self.raft.propose([b"x"], self.now)
        receipt = self.raft.ready().write.receipt
        if 1 in stored_by:
            self.raft.persisted(receipt, self.now)
        self.replies(set(stored_by) - {1}, MessageType.APPEND_REPLY, index=index)
        self.raft.ready()
        return receipt

    def replies(self, senders, kind=MessageType.HEARTBEAT_REPLY, **fields) -> None:
        for sender in senders:
            self.raft.step(Message(kind, 1, sender, term=8, **fields), self.now)

    def hand_over(self, meanwhile=lambda: None) -> tuple[int, int] | None:
        """How many election timeouts after the first check it hands over, and to which member."""
        for timeouts in range(15):
            meanwhile()
            self.now += 1
            self.raft.wake(self.now)
            for message in self.raft.ready().messages:
                if message.type is MessageType.TIMEOUT_NOW:
                    return timeouts, message.to
        return None


@pytest.mark.parametrize(
    ("stored_by", "expected"),
    [((2, 3), (STUCK_DISK_TIMEOUTS, 3)), ((2,), (STUCK_COMMIT_TIMEOUTS, 2)), ((LEARNER,), None)],
)
def test_a_leader_whose_disk_hangs(stored_by, expected):
    leader = Leadership()
    leader.append(*stored_by)
    assert leader.hand_over() == expected


@pytest.mark.parametrize(
    ("voters", "stored_by", "expected"),
    [(3, (), (STUCK_COMMIT_TIMEOUTS, 3)), (3, (1,), None), (1, (), None)],
)
def test_a_leader_that_withholds_entries_hands_over_if_its_disk_hangs(voters, stored_by, expected):
    leader = Leadership(voters, may_send_unsynced=lambda: False)
    leader.append(*stored_by)
    assert leader.hand_over() == expected


def test_a_leader_that_cannot_store_its_very_first_entry_hands_over():
    leader = Leadership()
    leader.raft, leader.now = just_elected(ConfState((1, 2, 3))), 0
    leader.append(2, 3)
    assert leader.hand_over() == (STUCK_DISK_TIMEOUTS, 3)


def test_a_write_without_entries_also_shows_that_the_disk_works():
    leader = Leadership()
    raft = leader.raft
    index = raft.propose_conf_change(add(LEARNER), leader.now)
    raft.persisted(raft.ready().write.receipt, leader.now)
    leader.replies([2], MessageType.APPEND_REPLY, index=index)
    receipts = iter([0, raft.ready().write.receipt])  # of the commit index
    leader.append(2, 3)
    assert leader.hand_over(lambda: raft.persisted(next(receipts, 0), 0)) == (
        STUCK_DISK_TIMEOUTS + 1,
        3,
    )


def test_a_leader_whose_disk_is_always_one_write_behind_stays():
    leader = Leadership()

    def finish_the_previous_write() -> None:
        leader.raft.persisted(leader.append(2, 3) - 1, leader.now)
        leader.raft.applied(leader.raft.log.applying)

    assert leader.hand_over(finish_the_previous_write) is None


@pytest.mark.parametrize(
    ("applied_by_others", "hands_over"),
    [(lambda last: last - 1, True), (lambda last: last - 2, False), (lambda last: 0, True)],
    ids=["they keep up", "they are slow too", "they do not say"],
)
def test_a_leader_that_applies_nothing(applied_by_others, hands_over):
    leader = Leadership()

    def write() -> None:
        leader.append(1, 2)
        leader.replies([2], index=applied_by_others(leader.raft.log.last_index))

    assert leader.hand_over(write) == ((STUCK_APPLY_TIMEOUTS, 2) if hands_over else None)


def test_a_leader_without_work_stays():
    leader = Leadership()
    assert leader.hand_over(lambda: leader.replies([2, 3], log_term=IDLE, index=START)) is None


@pytest.mark.parametrize(
    ("idle", "busy", "successor"),
    [((2, 3, 4), (), 3), ((2, 3), (4,), None), ((2, 3), (), None), ((2, 3, 5), (), None)],
)
@pytest.mark.parametrize("lead", ["entries", "commit"])
def test_a_leader_whose_entries_do_not_reach_a_waiting_quorum(idle, busy, successor, lead):
    """Member 5 has the stuck entry.  Of the other voters, member 3 is ahead."""
    leader = Leadership(5)
    leader.append(1, 3, 5, LEARNER, *[2, 4] * (lead == "commit"))
    leader.raft.applied(START + 1)
    leader.replies([3 if lead == "commit" else 2], commit=START)
    leader.replies([LEARNER], commit=START + 1)
    leader.replies([4], log_term=IDLE)
    leader.append(1, 5)

    def heartbeats() -> None:
        leader.replies([*idle, LEARNER], log_term=IDLE)
        leader.replies(busy)

    assert leader.hand_over(heartbeats) == (successor and (STUCK_SEND_TIMEOUTS, successor))


def test_a_leader_whose_entries_arrive_slowly_stays():
    leader = Leadership()

    def deliver_the_previous_entry() -> None:
        leader.replies([2, 3], MessageType.APPEND_REPLY, index=leader.raft.log.last_index)
        leader.append(1)
        leader.raft.applied(leader.raft.log.applying)
        leader.replies([2, 3], log_term=IDLE)

    assert leader.hand_over(deliver_the_previous_entry) is None
