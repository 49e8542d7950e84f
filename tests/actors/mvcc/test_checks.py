"""Checks of transactions before they are proposed: cost, reads, and duplicate keys."""

import random
import time

import pytest

from tests.actors.mvcc.transactions import (
    Delete,
    Put,
    Range,
    Request,
    Txn,
    check_txn,
    deep,
    txn,
    wide,
)
from trioetcd.actors.mvcc.checks import (
    TxnFacts,
    check_txn_incrementally,
    cost_of_put,
    has_put,
)
from trioetcd.actors.mvcc.step_limits import SLICE_OPERATIONS
from trioetcd.actors.mvcc.txn_request import txn_of
from trioetcd.wire.errors import DuplicateKey, TooManyOperations
from trioetcd.wire.pb import etcdserverpb

READ, FREE_READ = Range(key=b"a"), Range(key=b"a", serializable=True)
SMALL, LARGE = Put(key=b"a"), Put(key=b"b", value=b"v" * 50)


@pytest.mark.parametrize(
    ("request_", "facts"),
    [
        (txn([]), (0, True, True)),
        (txn([FREE_READ], [FREE_READ]), (0, True, True)),
        (txn([FREE_READ], [READ]), (0, True, False)),
        (txn([Delete(key=b"a")]), (0, False, True)),
        (txn([SMALL], [LARGE]), (cost_of_put(LARGE), False, True)),
        (txn([SMALL, txn([], [LARGE])]), (cost_of_put(SMALL) + cost_of_put(LARGE), False, True)),
        (txn([txn([FREE_READ])]), (0, False, True)),  # a nested one is proposed, whatever it does
    ],
)
def test_the_check_returns_the_cost_and_whether_a_transaction_only_reads(request_: Txn, facts):
    found = check_txn(request_)
    assert (found.cost, found.is_read_only, found.is_serializable) == facts
    assert has_put(txn_of(request_)) == bool(facts[0])


def test_the_check_collects_the_keys_and_values_of_all_branches():
    listing = Range(key=b"k", range_end=b"l")
    nested = txn([Put(key=b"b", prev_kv=True)], [listing, Delete(key=b"c", prev_kv=True)])
    request = txn([READ], [nested])
    request.compare.add(key=b"z")
    found = check_txn(request)
    assert (found.read_keys, found.intervals) == ([b"z", b"a"], [listing])
    assert (found.values, found.deletions) == (3, 1)


@pytest.mark.parametrize(
    "operations",
    [
        [SMALL, SMALL],
        [SMALL, Delete(key=b"a")],
        [Delete(key=b"A", range_end=b"z"), LARGE],
        [txn([SMALL, SMALL])],
        [txn([], [SMALL]), SMALL],
        [txn([SMALL]), txn([txn([SMALL])])],
        [Delete(key=b"a"), txn([SMALL])],
        [txn([Delete(key=b"a")]), SMALL],
    ],
)
def test_a_transaction_may_not_put_a_key_twice_or_delete_it_too(operations: list[Request]):
    for request in (txn(operations), txn([], operations)):
        with pytest.raises(DuplicateKey):
            check_txn(request)


def test_both_branches_may_put_the_same_key():
    assert check_txn(txn([SMALL], [SMALL])).cost == cost_of_put(SMALL)
    facts = check_txn(txn([txn([SMALL], [SMALL]), LARGE], [Delete(key=b"a"), Delete(key=b"a")]))
    assert (facts.is_read_only, facts.deletions) == (False, 2)


def test_a_nested_transaction_may_have_the_operations_that_the_outer_leaves():
    nested = txn([txn([SMALL, LARGE])])
    check_txn(nested, 3)
    with pytest.raises(TooManyOperations):
        check_txn(nested, 2)


# -- The same rule by the letter of etcd's source (checkIntervals), without a thought to time

type Interval = tuple[bytes, bytes]


def clashes(operations: list[etcdserverpb.RequestOp]) -> tuple[set[bytes], list[Interval]]:
    """Raises DuplicateKey."""
    puts: set[bytes] = set()
    deletes: list[Interval] = []
    for one in operations:
        if one.HasField("request_delete_range"):
            asked = one.request_delete_range
            deletes.append((asked.key, asked.range_end or asked.key + b"\0"))
    for one in operations:
        if one.HasField("request_txn"):
            branches = [clashes(one.request_txn.success[:]), clashes(one.request_txn.failure[:])]
            for nested, _ in branches:
                refuse(nested, puts, deletes)
            for nested, more in branches:
                puts |= nested
                deletes += more
    for one in operations:
        if one.HasField("request_put"):
            refuse({one.request_put.key}, puts, deletes)
            puts.add(one.request_put.key)
    return puts, deletes


def refuse(keys: set[bytes], puts: set[bytes], deletes: list[Interval]) -> None:
    for key in keys:
        if key in puts or any(start <= key < stop for start, stop in deletes):
            raise DuplicateKey


def any_txn(rng: random.Random, depth: int) -> Txn:
    def one() -> Request:
        key = b"%c" % rng.choice(b"abcdefghijklmnop")
        if depth and rng.random() < 0.5:
            return any_txn(rng, depth - 1)
        if rng.random() < 0.6:
            return Put(key=key)
        return Delete(key=key, range_end=rng.choice([b"", b"", b"\0", b"c", b"f", b"m"]))

    return txn([one() for _ in range(rng.randrange(4))], [one() for _ in range(rng.randrange(3))])


@pytest.mark.slow
def test_duplicate_keys_are_those_that_etcd_finds():
    rng, found = random.Random(1), [0, 0]
    for _ in range(3000):
        request = any_txn(rng, 3)
        try:
            clashes(request.success[:])
            clashes(request.failure[:])
        except DuplicateKey:
            found[0] += 1
            with pytest.raises(DuplicateKey):
                check_txn(request)
        else:
            found[1] += 1
            check_txn(request)
    assert min(found) > 500


# -- Transactions of many operations

MANY = 25_000


def some_of_each(number: int) -> Request:
    """Puts, and deletes between them."""
    number = number * 7919 % MANY  # in no order
    return Delete(key=b"%05d-" % number) if number % 2 else Put(key=b"%05d" % number)


@pytest.mark.slow
@pytest.mark.parametrize("shape", [txn, wide, deep])
@pytest.mark.parametrize("kind", [lambda number: Put(key=b"%d" % number), some_of_each])
def test_many_operations_are_checked_in_slices(shape, kind):
    request = shape([kind(number) for number in range(MANY)])
    work, slices, began = (
        check_txn_incrementally(txn_of(request), MANY, TxnFacts()),
        0,
        time.process_time(),
    )
    for _ in work:
        slices += 1
    assert slices >= MANY // SLICE_OPERATIONS
    assert time.process_time() - began < 10  # compared each with each, they take minutes
