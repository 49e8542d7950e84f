"""Decoded transactions do what parsed ones do, and other bytes are not taken for flat ones."""

from collections.abc import Callable

import pytest
from google.protobuf.message import DecodeError
from hypothesis import given
from hypothesis import strategies as st

from tests.actors.mvcc.stores import FakeLeases, compact, new_store, put
from tests.actors.mvcc.transactions import apply_txn, check_txn, facts_of, operation
from trioetcd.actors.mvcc.checks import TxnFacts
from trioetcd.actors.mvcc.step_limits import SLICE_OPERATIONS, NeedsIncrementalRun, run_to_end
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.mvcc.txn import run_txn
from trioetcd.actors.mvcc.txn_request import Operation, decode_txn
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb

Compare, Txn = etcdserverpb.Compare, etcdserverpb.TxnRequest
Put, Range = etcdserverpb.PutRequest, etcdserverpb.RangeRequest
Delete = etcdserverpb.DeleteRangeRequest

GIVEN = ("version", "create_revision", "mod_revision", "value", "lease")  # by target

keys = st.sampled_from([b"a", b"b", b"c", b"dead", b"k" * 300])
numbers = st.sampled_from([0, 1, 2, 3, 7, 300, -1, -(1 << 63), (1 << 63) - 1])
values = st.sampled_from([b"", b"1", b"v" * 200, b"v" * 20_000])


@st.composite
def comparisons(draw: st.DrawFn) -> Compare:
    target = draw(st.integers(0, 4))
    given = draw(values if GIVEN[target] == "value" else numbers)
    result = draw(st.integers(0, 5))  # 4 and 5 are unknown
    compare = Compare(target=target, key=draw(keys), result=result)
    setattr(compare, GIVEN[target], given)
    return compare


flags = st.sampled_from([False, False, True])
ends = st.sampled_from([b"", b"", b"c", b"\0", b"a"])
puts = st.builds(
    Put,
    key=keys,
    value=values,
    lease=st.sampled_from([0, 0, 7, 8, 99]),
    prev_kv=flags,
    ignore_value=flags,
    ignore_lease=flags,
)
ranges = st.builds(
    Range,
    key=keys,
    range_end=ends,
    limit=st.integers(0, 2),
    revision=st.sampled_from([0, 0, 0, 2, 4, 99]),
    sort_order=st.integers(0, 3),  # 3 is unknown
    serializable=flags,
)
deletions = st.builds(Delete, key=keys, range_end=ends, prev_kv=flags)
single = st.one_of(st.builds(Put, key=keys, value=values), st.builds(Range, key=keys))
operations = st.one_of(single, puts, ranges, deletions).map(operation)
branches = st.lists(operations, max_size=4)
txns = st.builds(
    Txn, compare=st.lists(comparisons(), max_size=3), success=branches, failure=branches
)


def filled_store() -> Store:
    store = new_store()
    for key, value, lease in ((b"a", b"1", 0), (b"b", b"v" * 200, 7), (b"dead", b"1", 0)):
        put(store, key, value, lease=lease)
    put(store, b"a", b"2")
    store.apply_delete_range(Delete(key=b"dead"))
    compact(store, 3)
    return store


def state_after(store: Store, run: Callable[[], object]) -> tuple[object, ...]:
    """The answer or the refusal, and everything that the transaction can have changed."""
    try:
        answer = run()
    except EtcdError as refusal:
        answer = type(refusal)
    events = store.events(4, store.revision, 1000)
    leases = store.leases
    assert isinstance(leases, FakeLeases)
    return (
        answer,
        events,
        store.counts,
        leases.by_key,
        store.changes,
        store.index.keys(b"", None, len(store.index)),
    )


@pytest.mark.slow
@given(txns)
def test_a_decoded_transaction_does_what_the_parsed_one_does(txn: Txn):
    flat = decode_txn(txn.SerializeToString())
    assert flat is not None
    store, other = filled_store(), filled_store()
    found = state_after(store, lambda: run_to_end(run_txn(store, flat)))
    assert found == state_after(other, lambda: apply_txn(other, txn))


def test_a_transaction_that_is_too_large_for_one_step_is_not_counted():
    store = filled_store()
    store.step_keys = 1
    large = Txn(
        compare=[Compare(key=b"a", version=2)],
        success=[operation(Put(key=b"c")), operation(Range(key=b"a", range_end=b"z"))],
    )
    with pytest.raises(NeedsIncrementalRun):
        apply_txn(store, large)
    assert state_after(store, lambda: None) == state_after(filled_store(), lambda: None)


def outcome(check: Callable[[], TxnFacts]) -> dict[str, object] | type[EtcdError]:
    try:
        return vars(check())
    except EtcdError as refusal:
        return type(refusal)


@pytest.mark.slow
@given(txns, st.integers(0, 5))
def test_a_decoded_transaction_is_checked_like_the_parsed_one(txn: Txn, max_ops: int):
    flat = decode_txn(txn.SerializeToString())
    assert flat is not None
    facts = outcome(lambda: facts_of(flat, max_ops))
    assert facts == outcome(lambda: check_txn(txn, max_ops))


def _fields_of_operation(one: etcdserverpb.RequestOp) -> Operation:
    kind = one.WhichOneof("request")
    assert kind is not None
    request = getattr(one, kind)
    key, value, lease = request.key, getattr(request, "value", b""), getattr(request, "lease", 0)
    plain = {"key": key, "value": value, "lease": lease}
    usual = type(request)(**{name: each for name, each in plain.items() if each})
    return kind, key, value, lease, None if request == usual else request


def fields_of(payload: bytes) -> tuple[list, list, list] | None:
    """What protobuf's parser reads; None if it refuses the bytes, or finds more fields."""
    try:
        txn = Txn.FromString(payload)
    except DecodeError:
        return None
    compares = [
        (one.result, one.target, one.key, one.range_end, getattr(one, GIVEN[one.target]))
        for one in txn.compare
        if one.target < len(GIVEN)
    ]
    branches = [
        [_fields_of_operation(one) for one in branch if one.WhichOneof("request")]
        for branch in (txn.success, txn.failure)
    ]
    return compares, branches[0], branches[1]


PAYLOADS = [
    Txn(
        compare=[Compare(key=b"a", target=Compare.VERSION, version=0)],
        success=[operation(Put(key=b"k", value=b"v")), operation(Range(key=b"k"))],
    ),
    Txn(
        compare=[Compare(key=b"a", target=Compare.VALUE, value=b"old", result=Compare.NOT_EQUAL)],
        success=[operation(Put(key=b"k", value=b"v" * 130, lease=300))],
        failure=[operation(Delete(key=b"k"))],
    ),
    Txn(
        compare=[Compare(key=b"a", target=Compare.MOD, mod_revision=300)],
        success=[operation(Put(key=b"k" * 130))],
        failure=[operation(Range(key=b"k" * 130))],
    ),
    Txn(
        success=[operation(Put(key=b"k", value=b"v", prev_kv=True))],
        failure=[operation(Range(key=b"k", range_end=b"l", limit=1, sort_order=Range.DESCEND))],
    ),
]


@pytest.mark.slow
@pytest.mark.parametrize("payload", [txn.SerializeToString() for txn in PAYLOADS])
def test_other_bytes_are_decoded_only_if_they_mean_the_same(payload: bytes):
    """Each byte is changed to every other one and to longer numbers; the payload is cut."""
    assert decode_txn(payload) == fields_of(payload)
    for at in range(len(payload)):
        others = [bytes((byte,)) for byte in range(256)]
        others += [bytes((payload[at] | 0x80, *[0x80] * more, 0)) for more in range(10)]
        changes = [payload[:at] + other + payload[at + 1 :] for other in others]
        for changed in (payload[:at], *changes):
            if (found := decode_txn(changed)) is not None:
                assert found == fields_of(changed)


@pytest.mark.slow
@given(st.binary(max_size=40), st.binary(max_size=40))
def test_bytes_around_a_transaction_are_decoded_only_if_they_mean_the_same(
    head: bytes, tail: bytes
):
    for txn in PAYLOADS:
        changed = head + txn.SerializeToString() + tail
        if (found := decode_txn(changed)) is not None:
            assert found == fields_of(changed)


@pytest.mark.parametrize(
    "other",
    [
        Txn(compare=[Compare(key=b"a", range_end=b"b", version=1)]),
        Txn(success=[operation(Txn())]),
        Txn(success=[etcdserverpb.RequestOp()]),
        Txn(success=[operation(Put(value=b"no key"))]),
        Txn(success=[operation(Range(key=b"a"))] * SLICE_OPERATIONS),
    ],
)
def test_nested_and_long_transactions_are_not_flat(other: Txn):
    assert decode_txn(other.SerializeToString()) is None
