"""Notices of one kind become one while their actor is busy: nothing that they say gets lost."""

import dataclasses

import pytest

from trioetcd.actors.apply.actor import Committed, InstallSnapshot
from trioetcd.actors.kernel import Inbox, Notice
from trioetcd.actors.lease.actor import CheckpointAnswered, LeadershipChanged, LeasesChanged
from trioetcd.actors.lease.table import LeaseChanges
from trioetcd.actors.raft.actor import (
    Abstain,
    Applied,
    CompactTo,
    Exited,
    HastenElection,
    Persisted,
    RoomChanged,
    SnapshotSent,
    StateUsable,
    Unreachable,
)
from trioetcd.actors.raft.core.ready import Write
from trioetcd.actors.raft.types import ConfState, SnapshotMetadata
from trioetcd.actors.snapshot.actor import AppliedThrough
from trioetcd.actors.wal.actor import WriteLog
from trioetcd.actors.watch.actor import StoreReplaced, StreamsClosed, StreamsWritable
from trioetcd.server.api.pipeline.reads import AttemptFailed, AttemptSucceeded
from trioetcd.server.node import tree

FIRST, SECOND = "first", "second"  # for whatever is only handed on
EARLIER, LATER = (SnapshotMetadata(index, 1, ConfState((1,))) for index in (5, 9))
WRITES = [Write(receipt, None, [], None) for receipt in (1, 2)]

TOGETHER = [
    (Committed([FIRST]), Committed([SECOND]), Committed([FIRST, SECOND])),
    (
        Applied(5, (FIRST,), [1], [10]),
        Applied(9, (SECOND,), [2], [20]),
        Applied(9, (FIRST, SECOND), [1, 2], [10, 20]),
    ),
    (Exited(frozenset({2})), Exited(frozenset({3})), Exited(frozenset({2, 3}))),
    (Unreachable(frozenset({2})), Unreachable(frozenset({3})), Unreachable(frozenset({2, 3}))),
    (
        SnapshotSent(((2, True),)),
        SnapshotSent(((3, False),)),
        SnapshotSent(((2, True), (3, False))),
    ),
    (StreamsClosed((FIRST,)), StreamsClosed((SECOND,)), StreamsClosed((FIRST, SECOND))),
    (StreamsWritable((FIRST,)), StreamsWritable((SECOND,)), StreamsWritable((FIRST, SECOND))),
    (WriteLog(WRITES[:1]), WriteLog(WRITES[1:]), WriteLog(WRITES)),
    (
        LeasesChanged(LeaseChanges(set(), {1: 60, 2: 60}, {})),
        LeasesChanged(LeaseChanges({1}, {3: 60}, {})),
        LeasesChanged(LeaseChanges({1}, {2: 60, 3: 60}, {})),
    ),
]
THE_LATER_SAYS_ALL = [
    (InstallSnapshot(EARLIER), InstallSnapshot(LATER)),
    (Persisted(5), Persisted(9)),
    (CompactTo(5), CompactTo(9)),
    (HastenElection(2.0), HastenElection(1.0)),
    (StateUsable(True), StateUsable(False)),
    (Abstain(FIRST), Abstain(SECOND)),
    (RoomChanged(False, 5), RoomChanged(True, 0)),
    (LeadershipChanged(2), LeadershipChanged(None)),
    (AppliedThrough(5, 1, ConfState((1,))), AppliedThrough(9, 1, ConfState((1,)))),
    (AttemptSucceeded(1, 5), AttemptSucceeded(2, 9)),
    (AttemptFailed(1, FIRST), AttemptFailed(2, SECOND)),
    (StoreReplaced(FIRST), StoreReplaced(SECOND)),
]
ONE_AT_A_TIME = {CheckpointAnswered}


@pytest.mark.parametrize(
    ("older", "newer", "both"),
    [*TOGETHER, *((older, newer, newer) for older, newer in THE_LATER_SAYS_ALL)],
    ids=lambda one: type(one).__name__,
)
def test_nothing_is_lost_when_two_become_one(older: Notice, newer: Notice, both: Notice):
    inbox = Inbox("busy", calls=1)
    inbox.notify(older)
    inbox.notify(newer)
    assert inbox.drain() == [both]


def test_every_notice_that_says_something_is_tried_here():
    assert tree  # with it, all actors are imported
    tried = {type(older) for older, *_ in [*TOGETHER, *THE_LATER_SAYS_ALL]} | ONE_AT_A_TIME
    speaking = {
        kind
        for kind in Notice.__subclasses__()
        if dataclasses.is_dataclass(kind) and dataclasses.fields(kind)
    }
    ours = {
        f"{kind.__module__}.{kind.__qualname__}"
        for kind in speaking
        if kind.__module__.startswith(("actors.", "trioetcd."))
    }
    assert ours == {f"{kind.__module__}.{kind.__qualname__}" for kind in tried}
