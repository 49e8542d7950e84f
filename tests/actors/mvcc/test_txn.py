"""Transactions: which of several faults is reported, as in etcd, and what is counted."""

from dataclasses import replace
from functools import partial

import pytest

from tests.actors.mvcc.stores import compact, get, new_store, put
from tests.actors.mvcc.transactions import apply_txn, txn_cursor
from trioetcd.actors.mvcc.ranges import SLICE_KEYS
from trioetcd.actors.mvcc.step_limits import run_to_end
from trioetcd.actors.mvcc.store import OperationCounts
from trioetcd.actors.mvcc.txn import TxnRun
from trioetcd.actors.mvcc.txn_request import txn_of
from trioetcd.wire.errors import Compacted, EtcdError, FutureRevision, KeyNotFound, LeaseNotFound
from trioetcd.wire.pb import etcdserverpb

UNKNOWN_LEASE = 99
PutRequest, RangeRequest = etcdserverpb.PutRequest, etcdserverpb.RangeRequest


def refusal(*requests: PutRequest | RangeRequest, nested_at: int = -1) -> type[EtcdError]:
    """What a transaction of these requests is refused for; one of them in a nested one."""
    store = new_store()
    for _ in range(3):
        store.apply_put(PutRequest(key=b"a", value=b"1"))
    store.apply_compaction(etcdserverpb.CompactionRequest(revision=3))
    txn = etcdserverpb.TxnRequest()
    for at, request in enumerate(requests):
        operation = txn.success.add()
        if at == nested_at:
            operation = operation.request_txn.success.add()
        if isinstance(request, PutRequest):
            operation.request_put.CopyFrom(request)
        else:
            operation.request_range.CopyFrom(request)
    with pytest.raises(EtcdError) as found:
        apply_txn(store, txn)
    return type(found.value)


OLD_RANGE = RangeRequest(key=b"a", revision=2)
FUTURE_RANGE = RangeRequest(key=b"a", revision=9)
LEASED = PutRequest(key=b"b", lease=UNKNOWN_LEASE)
KEPT_AND_LEASED = PutRequest(key=b"c", ignore_value=True, lease=UNKNOWN_LEASE)


@pytest.mark.parametrize("nested_at", [-1, 0, 1])
def test_operations_are_checked_in_their_order_also_when_nested(nested_at: int):
    assert refusal(OLD_RANGE, LEASED, nested_at=nested_at) is Compacted
    assert refusal(LEASED, OLD_RANGE, nested_at=nested_at) is LeaseNotFound


def test_a_missing_key_is_reported_before_a_missing_lease():
    assert refusal(KEPT_AND_LEASED) is KeyNotFound


def test_the_first_of_several_faulty_operations_is_reported():
    assert refusal(LEASED, KEPT_AND_LEASED) is LeaseNotFound
    assert refusal(KEPT_AND_LEASED, LEASED) is KeyNotFound
    assert refusal(OLD_RANGE, FUTURE_RANGE) is Compacted
    assert refusal(FUTURE_RANGE, OLD_RANGE) is FutureRevision


@pytest.mark.parametrize("end", [b"a", b"\x01"])
def test_a_comparison_of_an_empty_range_ignores_its_start_key(end: bytes):
    store = new_store()
    store.apply_put(PutRequest(key=b"b", value=b"1"))
    Compare = etcdserverpb.Compare
    for target in (Compare.VERSION, Compare.CREATE, Compare.MOD, Compare.LEASE):
        for result, holds in ((Compare.EQUAL, True), (Compare.GREATER, False)):
            compare = Compare(key=b"b", range_end=end, target=target, result=result)
            _, body = apply_txn(store, etcdserverpb.TxnRequest(compare=[compare]))
            assert etcdserverpb.TxnResponse.FromString(body).succeeded is holds
    compare = Compare(key=b"b", range_end=end, target=Compare.VALUE, result=Compare.NOT_EQUAL)
    _, body = apply_txn(store, etcdserverpb.TxnRequest(compare=[compare]))
    assert not etcdserverpb.TxnResponse.FromString(body).succeeded


def txn(compares: int = 0, *operations: str) -> etcdserverpb.TxnRequest:
    """Comparisons that hold, and then operations."""
    request = etcdserverpb.TxnRequest()
    for _ in range(compares):
        request.compare.add(key=b"a", result=etcdserverpb.Compare.GREATER)  # than version 0
    for name in operations:
        operation = request.success.add()
        if name == "get":
            operation.request_range.key = b"a"
        elif name == "delete":
            operation.request_delete_range.key = b"a"
            operation.request_delete_range.prev_kv = True
        else:
            operation.request_put.key = b"a"
            operation.request_put.prev_kv = name == "swap"
            operation.request_put.ignore_value = name == "keep"
    return request


@pytest.mark.parametrize(
    ("request_", "ranges", "transactions"),
    [  # as etcd 3.5.1 counts them
        (txn(), 0, 0),
        (txn(1), 1, 0),
        (txn(2), 2, 1),
        (txn(1, "put"), 1, 0),
        (txn(2, "put"), 2, 1),
        (txn(1, "get"), 2, 1),
        (txn(1, "get", "get"), 3, 1),
        (txn(2, "put", "get"), 3, 2),
        (txn(0, "swap"), 1, 1),
        (txn(0, "keep"), 2, 1),
        (txn(0, "delete"), 1, 1),
        (PutRequest(key=b"a", prev_kv=True), 1, 1),
        (etcdserverpb.DeleteRangeRequest(key=b"a", prev_kv=True), 1, 1),
        (etcdserverpb.CompactionRequest(revision=2), 1, 0),
    ],
)
def test_lookups_of_other_requests_count_as_ranges(request_, ranges, transactions):
    store = new_store()
    store.apply_put(PutRequest(key=b"a", value=b"1"))
    apply = {
        etcdserverpb.TxnRequest: partial(apply_txn, store),
        PutRequest: store.apply_put,
        etcdserverpb.DeleteRangeRequest: store.apply_delete_range,
        etcdserverpb.CompactionRequest: store.apply_compaction,
    }
    apply[type(request_)](request_)
    assert (store.counts.ranges, store.counts.transactions) == (ranges, transactions)
    if isinstance(request_, etcdserverpb.TxnRequest):
        store.apply_put(PutRequest(key=b"a", value=b"1"))
        store.counts = OperationCounts()
        run = TxnRun(store, store)
        run.is_long = True
        run_to_end(run.apply(txn_of(request_)))
        assert (store.counts.ranges, store.counts.transactions) == (ranges, transactions)


def test_an_incremental_read_only_transaction_reads_its_first_revision():
    """It answers as if it had run in one step, whatever is written meanwhile."""
    store = new_store()
    store.apply_put(PutRequest(key=b"a", value=b"1"))
    for number in range(2 * SLICE_KEYS):
        store.apply_put(PutRequest(key=b"k%06d" % number, value=b"%d" % (number * 7919 % 1000)))
    everything = {"key": b"k", "range_end": b"l"}
    request = txn(2)
    for asked in (
        RangeRequest(**everything),
        RangeRequest(**everything, sort_target=RangeRequest.VALUE, limit=3),
        RangeRequest(**everything, revision=SLICE_KEYS),
        RangeRequest(key=b"k000001"),
        RangeRequest(key=b"nobody"),
        RangeRequest(**everything, count_only=True),
    ):
        request.success.add().request_range.CopyFrom(asked)
    before = replace(store.counts)
    expected = apply_txn(store, request)
    run_to_end, store.counts = store.counts, before

    cursor = txn_cursor(store, request)
    steps = 0
    while cursor.step():
        store.apply_put(PutRequest(key=b"k%06d" % steps, value=b"new"))
        steps += 1
    assert steps == 7
    assert (cursor.current, cursor.body) == expected
    assert (store.counts.ranges, store.counts.transactions) == (
        run_to_end.ranges,
        run_to_end.transactions,
    )


@pytest.mark.parametrize(
    ("operation", "error"),
    [
        (
            etcdserverpb.RequestOp(request_range=etcdserverpb.RangeRequest(key=b"a", revision=3)),
            FutureRevision,
        ),
        (
            etcdserverpb.RequestOp(request_range=etcdserverpb.RangeRequest(key=b"a", revision=-1)),
            Compacted,
        ),
        (
            etcdserverpb.RequestOp(request_put=etcdserverpb.PutRequest(key=b"b", lease=99)),
            LeaseNotFound,
        ),
        (
            etcdserverpb.RequestOp(
                request_put=etcdserverpb.PutRequest(key=b"b", ignore_value=True)
            ),
            KeyNotFound,
        ),
    ],
)
def test_a_refused_transaction_changes_nothing(
    operation: etcdserverpb.RequestOp, error: type[EtcdError]
):
    store = new_store()
    put(store, b"a")
    compact(store, 1)
    request = etcdserverpb.TxnRequest()
    request.success.add().request_put.key = b"first"
    request.success.add().request_txn.success.append(operation)
    with pytest.raises(error):
        apply_txn(store, request)
    assert store.revision == 2
    assert get(store, b"first").count == 0
    other = etcdserverpb.TxnRequest()
    other.success.add().request_put.key = b"first"
    other.failure.append(operation)
    apply_txn(store, other)  # the branch not taken is not looked at


def test_a_transaction_reads_its_own_writes_and_older_revisions():
    store = new_store()
    put(store, b"a", b"old")
    request = etcdserverpb.TxnRequest()
    request.success.add().request_range.key = b"a"
    request.success.add().request_put.MergeFrom(etcdserverpb.PutRequest(key=b"a", value=b"new"))
    request.success.add().request_range.key = b"a"
    request.success.add().request_range.MergeFrom(etcdserverpb.RangeRequest(key=b"a", revision=2))
    request.success.add().request_delete_range.key = b"nothing"
    revision, body = apply_txn(store, request)
    answer = etcdserverpb.TxnResponse.FromString(body).responses
    assert [answer[at].response_range.kvs[0].value for at in (0, 2, 3)] == [b"old", b"new", b"old"]
    assert answer[0].response_range.header.revision == 2
    assert answer[2].response_range.header.revision == 3
    assert answer[4].response_delete_range.header.revision == 3
    assert revision == 3
