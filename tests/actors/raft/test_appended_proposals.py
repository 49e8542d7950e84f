"""Batches that this member appended as leader: every caller gets one answer, and a true one."""

import random
from dataclasses import dataclass, field

import pytest

from trioetcd.actors.raft.proposals import AppendedBatch, AppendedProposals
from trioetcd.actors.raft.types import Entry, EntryType, Result
from trioetcd.wire.errors import LeaderChanged, RequestTimeout, TimeoutLeaderFailure

STEPS = 200


@dataclass(eq=False)
class Heard:
    """A reply that may be given once."""

    names: list[bytes]  # of the entries that were proposed
    results: list[Result] | None = None
    error: BaseException | None = None

    @property
    def done(self) -> bool:
        return self.results is not None or self.error is not None

    def answer(self, value: list[Result]) -> None:
        assert not self.done
        self.results = value

    def refuse(self, error: BaseException) -> None:
        assert not self.done
        self.error = error


@dataclass
class Member:
    """A member's log, as it leads, loses the leadership, and leads again."""

    log: list[Entry] = field(default_factory=list)
    committed: int = 0
    term: int = 1
    leads: bool = True
    batches: AppendedProposals = field(default_factory=AppendedProposals)
    applied: set[bytes] = field(default_factory=set)
    heard: list[Heard] = field(default_factory=list)
    elsewhere: list[list[Entry]] = field(default_factory=list)  # logs that others may have

    def _append(self, data: bytes) -> None:
        self.log.append(Entry(EntryType.NORMAL, self.term, len(self.log) + 1, data))

    def propose(self, size: int) -> Heard:
        assert self.leads
        first = len(self.log) + 1
        heard = Heard([b"%d-%d" % (len(self.heard), number) for number in range(size)])
        self.heard.append(heard)
        self.batches.append(AppendedBatch(first, first + size - 1, self.term, heard), 0.0)
        for name in heard.names:
            self._append(name)
        return heard

    def follow(self, keep: int, others: int) -> None:
        """Another leads: the log is cut after `keep`, and gets entries of the other's."""
        self._be_led(self.log[:keep], others)

    def follow_old(self, rng: random.Random) -> None:
        """One leads that has kept entries which this member has lost."""
        committed = self.log[: self.committed]
        logs = [log for log in self.elsewhere if log[: self.committed] == committed]
        log = rng.choice(logs or [self.log])
        self._be_led(log[: rng.randrange(self.committed, len(log) + 1)], rng.randrange(4))

    def _be_led(self, log: list[Entry], others: int) -> None:
        assert log[: self.committed] == self.log[: self.committed]
        self.elsewhere.append(self.log)
        self.leads = False
        self.term += 1
        self.log = list(log)
        for _ in range(others):
            self._append(b"other")

    def lead(self) -> None:
        self.leads = True
        self.term += 1
        self._append(b"")

    def commit(self, to: int, slice_entries: int) -> None:
        entries = self.log[self.committed : to]
        for start in range(0, len(entries), slice_entries):
            part = entries[start : start + slice_entries]
            self.applied |= {entry.data for entry in part}
            self.batches.answer(part, [(0, entry.data) for entry in part], 0.0)
        self.committed = to

    def check(self, heard: Heard) -> None:
        """What it heard is what became of its entries."""
        if heard.error is not None:
            assert isinstance(heard.error, TimeoutLeaderFailure), "it may be applied yet"
            return
        assert heard.results is not None
        for name, result in zip(heard.names, heard.results, strict=True):
            if isinstance(result, LeaderChanged):
                assert name not in self.applied
            else:
                assert result == (0, name)


def test_places_that_were_lost_may_be_taken_anew():
    member = Member()
    member.propose(3)
    member.commit(2, 9)
    lost = member.propose(2)  # at 4 and 5
    member.follow(keep=2, others=0)
    member.lead()  # at 3
    kept = member.propose(1)  # at 4
    assert isinstance(lost.error, TimeoutLeaderFailure)
    member.commit(4, 9)
    assert kept.results == [(0, kept.names[0])]
    assert [type(one) for one in member.heard[0].results or ()] == [tuple, tuple, LeaderChanged]


def test_what_was_cut_off_may_come_back_with_another_leader():
    """Five members: one that got the whole batch leads when this one has led, and lost, again."""
    for slice_entries in (1, 2, 3, 9):
        member = Member()
        batch = member.propose(5)
        member.follow(keep=2, others=0)
        member.lead()  # at 3
        later = member.propose(2)  # at 4
        member.follow(keep=1, others=0)
        member.log = list(member.elsewhere[0])
        member.commit(5, slice_entries)
        assert batch.results == [(0, name) for name in batch.names]
        assert [type(one) for one in later.results or ()] == [LeaderChanged, LeaderChanged]


def test_a_batch_that_was_answered_in_part_does_not_outlive_the_state():
    """A leader's snapshot takes its place; what follows gets its own results."""
    member = Member()
    half = member.propose(3)
    member.commit(2, 9)
    member.batches.give_up()
    assert isinstance(half.error, RequestTimeout)
    member.follow(keep=3, others=2)
    member.committed = 5  # as the snapshot has it
    member.lead()
    later = member.propose(3)
    member.commit(8, 9)
    assert not later.done
    member.commit(9, 9)
    assert later.results == [(0, name) for name in later.names]


def test_waiting_callers_are_refused_when_the_fate_is_unknown():
    member = Member()
    half, whole = member.propose(3), member.propose(1)
    member.commit(2, 9)
    member.batches.give_up()
    assert isinstance(half.error, RequestTimeout)
    assert isinstance(whole.error, RequestTimeout)
    assert not member.batches.batches


@pytest.mark.quick(10)
@pytest.mark.parametrize("seed", range(100))
def test_every_caller_gets_one_answer_and_a_true_one(seed: int):
    rng = random.Random(seed)
    member = Member()
    for _ in range(STEPS):
        step = rng.random()
        if member.leads and step < 0.45:
            member.propose(rng.randrange(1, 5))
        elif step < 0.6:
            member.follow_old(rng)
        elif not member.leads and step < 0.8:
            member.lead()
        else:
            to = rng.randrange(member.committed, len(member.log) + 1)
            member.commit(to, rng.randrange(1, 6))
    if not member.leads:
        member.lead()
    member.propose(1)
    member.commit(len(member.log), 3)
    for heard in member.heard:
        assert heard.done
        member.check(heard)
