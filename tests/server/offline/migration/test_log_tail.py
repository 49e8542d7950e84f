"""Which entries of a log a database lacks."""

import pytest

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.raft.types import Entry, EntryType, HardState
from trioetcd.actors.wal.reader import LogContents
from trioetcd.actors.wal.records import SnapshotRecord
from trioetcd.server.offline.migration.errors import LogDoesNotContinue
from trioetcd.server.offline.migration.log_tail import LogTail, tail_after
from trioetcd.wire.pb import etcdserverpb as pb

PUT = wrap(tag_of("put"), pb.PutRequest(key=b"a").SerializeToString(), header_field(1))


def test_a_log_is_applied_only_if_it_continues_the_database():
    entries = [Entry(EntryType.NORMAL, 2, index, PUT) for index in (11, 12)]
    log = LogContents(SnapshotRecord(10, 1), hard_state=HardState(3, 0, 10), entries=entries)
    assert tail_after(log, 10, 1) == LogTail(entries, 10, 2, 12)
    assert tail_after(log, 11, 0) == LogTail(entries[1:], 10, 2, 12)
    assert tail_after(log, 13, 3) == LogTail([], 13, 3, 13)
    with pytest.raises(LogDoesNotContinue, match="disagree on the term of entry 11"):
        tail_after(log, 11, 3)
    with pytest.raises(LogDoesNotContinue, match="the log begins after 10"):
        tail_after(log, 9, 1)
