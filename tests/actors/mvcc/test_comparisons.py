"""Comparisons of transactions."""

import pytest

from tests.actors.mvcc.stores import get, new_store, put
from tests.actors.mvcc.transactions import apply_txn
from trioetcd.wire.pb import etcdserverpb


def compare(target: str, result: str = "EQUAL", key: bytes = b"a", **fields: object):
    return etcdserverpb.Compare(
        target=etcdserverpb.Compare.CompareTarget.Value(target),
        result=etcdserverpb.Compare.CompareResult.Value(result),
        key=key,
        **fields,
    )


@pytest.mark.parametrize(
    ("comparison", "holds"),
    [
        (compare("VALUE", value=b"1"), True),
        (compare("VALUE", "GREATER", value=b"0"), True),
        (compare("VALUE", "LESS", value=b"1"), False),
        (compare("VERSION", version=2), True),
        (compare("CREATE", create_revision=2), True),
        (compare("MOD", "NOT_EQUAL", mod_revision=3), False),
        (compare("LEASE", lease=7), True),
        (compare("VERSION", key=b"no"), True),
        (compare("VALUE", key=b"no"), False),
        (compare("VALUE", "NOT_EQUAL", key=b"no", value=b"x"), False),
        (compare("LEASE", "LESS", key=b"no", lease=1), True),
        (compare("MOD", "GREATER", range_end=b"c", mod_revision=2), True),
        (compare("LEASE", range_end=b"c", lease=7), False),
        (compare("VALUE", "NOT_EQUAL", key=b"x", range_end=b"z", value=b"q"), False),
        (compare("CREATE", key=b"x", range_end=b"z", create_revision=0), True),
        (compare("MOD", "EQUAL", version=3), False),  # the wrong member of the union reads as 0
        (etcdserverpb.Compare(key=b"a", target=etcdserverpb.Compare.MOD, result=9), True),
    ],
)
def test_comparisons_evaluate_as_in_etcd(comparison: etcdserverpb.Compare, holds: bool):
    store = new_store()
    put(store, b"a", b"0")
    put(store, b"a", b"1", lease=7)
    put(store, b"b", b"2")
    _, body = apply_txn(store, etcdserverpb.TxnRequest(compare=[comparison]))
    assert etcdserverpb.TxnResponse.FromString(body).succeeded is holds
    assert store.revision == 4


def test_nested_comparisons_see_the_state_before_the_transaction():
    store = new_store()
    request = etcdserverpb.TxnRequest()
    request.success.add().request_put.MergeFrom(etcdserverpb.PutRequest(key=b"a", value=b"1"))
    inner = request.success.add().request_txn
    inner.compare.append(compare("VERSION", version=1))
    inner.success.add().request_put.MergeFrom(etcdserverpb.PutRequest(key=b"yes"))
    inner.failure.add().request_put.MergeFrom(etcdserverpb.PutRequest(key=b"no"))
    _, body = apply_txn(store, request)
    assert not etcdserverpb.TxnResponse.FromString(body).responses[1].response_txn.succeeded
    assert get(store, b"no").count == 1
