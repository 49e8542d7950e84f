"""A member that does not respond to a transaction changes the same state, and reads no range."""

import pytest

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.auth.tokens import NoTokens
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.lease.ids import IDGenerator
from trioetcd.actors.mvcc.step_limits import NeedsIncrementalRun, run_to_end
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.errors import FutureRevision
from trioetcd.wire.pb import etcdserverpb as pb

VALUE = b"the stored value"
PUT = pb.RequestOp(request_put=pb.PutRequest(key=b"k", value=VALUE))
GET = pb.RequestOp(request_range=pb.RangeRequest(key=b"k"))
LIST = pb.RequestOp(request_range=pb.RangeRequest(key=b"a", range_end=b"z"))
NESTED = pb.RequestOp(request_txn=pb.TxnRequest(success=[LIST]))
FUTURE = pb.RequestOp(request_range=pb.RangeRequest(key=b"k", revision=99))


def applied(operations: list[pb.RequestOp], is_awaited: bool, step_keys: int = 1000):
    """Return the result of a transaction, and the state after it."""
    state = ReplicatedState(Backend(MemoryEngine()), 1, NoTokens())
    state.store.apply_put(pb.PutRequest(key=b"b", value=b"v"))
    state.store.step_keys = step_keys
    state.applier.is_awaited = lambda _: is_awaited
    txn = pb.TxnRequest(success=operations)
    data = wrap(tag_of("txn"), txn.SerializeToString(), header_field(9))
    try:
        result = state.applier.apply(data, 1)
    except NeedsIncrementalRun as long:
        result = run_to_end(state.applier.finish(data, long.work))
    return result, (state.store.revision, state.rows.scan(KEY), state.store.counts)


@pytest.mark.parametrize("step_keys", [0, 1000])
@pytest.mark.parametrize("read", [GET, LIST, NESTED])
def test_only_the_response_differs(read: pb.RequestOp, step_keys: int):
    (_, full), state = applied([PUT, read], True, step_keys)
    (_, short), other_state = applied([PUT, read], False, step_keys)
    assert state == other_state
    assert VALUE in full
    assert VALUE not in short


def test_an_unreadable_range_refuses_the_transaction_on_all_members():
    result, state = applied([PUT, FUTURE], False)
    assert isinstance(result, FutureRevision)
    assert state == applied([PUT, FUTURE], True)[1]


def test_a_member_recognizes_its_ids_after_a_restart():
    before, after, other = IDGenerator(1, 5), IDGenerator(1, 1 << 39), IDGenerator(2, 5)
    assert after.may_have_issued(before.next())
    assert after.may_have_issued(after.next_run())
    assert not after.may_have_issued(other.next())
