"""Puts that are applied together have the effect of one after the other."""

from hypothesis import given
from hypothesis import strategies as st

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.auth.tokens import NoTokens
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.raft.types import Entry, EntryType
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.pb import etcdserverpb as pb

LEASE = 7
KEYS = (b"new", b"old", b"leased", b"deleted", b"k" * 127)


def entry(name: str, request) -> Entry:
    return Entry(0, 1, 1, wrap(tag_of(name), request.SerializeToString(), header_field(9)))


def put(key: bytes, value: bytes = b"v", **more) -> Entry:
    return entry("put", pb.PutRequest(key=key, value=value, **more))


def state_after(*entries: Entry) -> ReplicatedState:
    state = ReplicatedState(Backend(MemoryEngine()), 1, NoTokens())
    state.store.feed.activate(state.store.revision)
    for one in (
        entry("lease_grant", pb.LeaseGrantRequest(ID=LEASE, TTL=60)),
        put(b"old"),
        put(b"leased", lease=LEASE),
        put(b"deleted"),
        entry("delete_range", pb.DeleteRangeRequest(key=b"deleted")),
        *entries,
    ):
        state.applier.apply(one.data, one.index)
    return state


def contents(state: ReplicatedState):
    store = state.store
    return (
        store.revision,
        [store.row_at(key, at) for key in KEYS for at in range(1, store.revision + 1)],
        state.rows.scan(KEY),
        state.rows.pending_bytes,
        list(state.leases.unordered_keys_of(LEASE)),
        store.feed.events,
    )


@given(st.lists(st.tuples(st.sampled_from(KEYS), st.sampled_from([1, 100, 128, 16000]))))
def test_state_and_results_are_those_of_single_puts(puts):
    entries = [put(key, b"v" * size) for key, size in puts]
    single, together = state_after(), state_after()
    results = [single.applier.apply(one.data, one.index) for one in entries]
    assert together.applier.apply_leading_puts(entries) == results
    assert contents(together) == contents(single)


def test_a_run_ends_before_any_other_entry():
    plain = put(b"new")
    for other in (
        put(b"new", lease=LEASE),
        entry("range", pb.RangeRequest(key=b"new", range_end=b"z")),
        plain._replace(type=EntryType.CONF_CHANGE),
        plain._replace(data=b""),
        plain._replace(data=plain.data[:6]),
    ):
        state = state_after()
        assert len(state.applier.apply_leading_puts([plain, other, plain])) == 1
        assert contents(state) == contents(state_after(plain))


def test_puts_that_an_alarm_or_a_permission_may_forbid_are_no_run():
    alarm = pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=1, alarm=pb.NOSPACE)
    assert state_after(entry("alarm", alarm)).applier.apply_leading_puts([put(b"new")]) == []
    guarded = state_after(
        entry("auth_user_add", pb.AuthUserAddRequest(name="root")),
        entry("auth_role_add", pb.AuthRoleAddRequest(name="root")),
        entry("auth_user_grant_role", pb.AuthUserGrantRoleRequest(user="root", role="root")),
        entry("auth_enable", pb.AuthEnableRequest()),
    )
    assert guarded.applier.apply_leading_puts([put(b"new")]) == []
