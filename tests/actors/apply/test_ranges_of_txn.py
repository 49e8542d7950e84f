"""A transaction with a range that cannot be read does what it does on members of etcd."""

import pytest

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.mvcc.step_limits import NeedsIncrementalRun, run_to_end
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.errors import FutureRevision
from trioetcd.wire.pb import etcdserverpb as pb

KEYS = 2000


def entry(puts: int, *, nested: bool = False) -> bytes:
    request = pb.TxnRequest()
    for number in range(puts):
        request.success.add().request_put.key = b"%d" % number
    range_ = (request.success.add().request_txn if nested else request).success.add().request_range
    range_.key, range_.revision = b"a", 1000
    return wrap(tag_of("txn"), request.SerializeToString(), header_field(7))


@pytest.mark.parametrize(("version", "revision"), [("3.5.0", 2), ("3.6.0", 1), ("", 1)])
@pytest.mark.parametrize("puts", [1, 5000])
def test_the_rest_is_done_where_etcd_may_share_the_log(
    state: ReplicatedState, version: str, revision: int, puts: int
):
    if version:
        state.membership.set_version(version)
    data = entry(puts)
    try:
        result = state.applier.apply(data, 5)
    except NeedsIncrementalRun as long:
        result = run_to_end(state.applier.finish(data, long.work))
    assert isinstance(result, FutureRevision)
    assert state.store.revision == revision


def test_an_unreadable_range_in_a_nested_transaction_changes_nothing(state: ReplicatedState):
    state.membership.set_version("3.5.0")
    assert isinstance(state.applier.apply(entry(1, nested=True), 5), FutureRevision)
    assert state.store.revision == 1


@pytest.mark.parametrize("step_keys", [100, 2 * KEYS])
def test_a_rest_that_deletes_many_keys_is_done_in_slices_or_at_once(
    state: ReplicatedState, step_keys: int
):
    state.store.step_keys = step_keys
    state.membership.set_version("3.5.0")
    for number in range(KEYS):
        state.store.apply_put(pb.PutRequest(key=b"%d" % number))
    request = pb.TxnRequest()
    deletion = request.success.add().request_delete_range
    deletion.key, deletion.range_end = b"0", b"a"
    range_ = request.success.add().request_range
    range_.key, range_.revision = b"a", 10 * KEYS
    data = wrap(tag_of("txn"), request.SerializeToString(), header_field(7))
    was_sliced = False
    try:
        result = state.applier.apply(data, 5)
    except NeedsIncrementalRun as long:
        was_sliced = True
        result = run_to_end(state.applier.finish(data, long.work))
    assert was_sliced == (step_keys < KEYS)
    assert isinstance(result, FutureRevision)
    assert len(state.store.index) == 0
