"""The entry by which restored members agree on their first revision."""

import pytest

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.backend.buckets import BUMPED_REVISION, META
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.mvcc.rows import row_key
from trioetcd.actors.raft.types import Entry, EntryType
from trioetcd.server.offline.migration.conversion import unreadable
from trioetcd.wire.errors import Compacted
from trioetcd.wire.pb import etcdserverpb as pb

RESTORED, CLOCK = 50, 10**12


@pytest.fixture
def store(state):
    state.store.apply_plain_put(b"a", b"1", 0)
    state.store.jump_to(RESTORED)
    return state.store


def jump(revision: int) -> bytes:
    request = pb.RevisionJump(restored=RESTORED, revision=revision)
    return wrap(tag_of("revision_jump"), request.SerializeToString(), header_field(9))


def test_only_the_first_entry_has_an_effect(state, store):
    for revision in (CLOCK, CLOCK + 5):
        assert state.applier.apply(jump(revision), 1) == (CLOCK, b"")
    assert store.backend.get(META, BUMPED_REVISION) == row_key(CLOCK, 0)


def test_the_store_continues_after_the_jump(state, store):
    state.applier.apply(jump(CLOCK), 1)
    store.apply_plain_put(b"b", b"2", 0)
    store.apply_delete_range(pb.DeleteRangeRequest(key=b"a", range_end=b"c"))
    events = store.events(CLOCK, CLOCK + 2, 10)
    assert [(one.main - CLOCK, one.key) for one in events] == [(1, b"b"), (2, b"a"), (2, b"b")]
    assert store.read_key_at(b"a", CLOCK)
    with pytest.raises(Compacted):
        store.read_key_at(b"a", CLOCK - 1)


def test_a_cluster_that_may_have_served_does_not_jump(state, store):
    state.membership.members[1] = Member(1, ("http://a:1",))
    state.membership.update_attributes(1, "a", ["http://a:2"])
    assert state.applier.apply(jump(CLOCK), 1) == (RESTORED, b"")


def test_the_revision_never_falls(state, store):
    for _ in range(2):
        store.apply_plain_put(b"a", b"2", 0)
    assert state.applier.apply(jump(RESTORED + 1), 1) == (RESTORED + 2, b"")


def test_a_migration_leaves_no_such_entry_to_etcd():
    entry = Entry(EntryType.NORMAL, 2, 5, jump(CLOCK))
    assert list(unreadable([entry], (3, 6, 0))) == [(5, "revision_jump")]
