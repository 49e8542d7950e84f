"""Incremental work has the result of a single step, and readers never see half of it."""

import gc
import random
from collections.abc import Callable
from functools import partial
from types import FunctionType, ModuleType
from typing import Any

import pytest

from tests.actors.mvcc.stores import commit, hash_of
from tests.actors.mvcc.transactions import apply_txn, txn_cursor
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.lease.table import LeaseTable
from trioetcd.actors.mvcc.change_feed import Event
from trioetcd.actors.mvcc.ranges import SLICE_KEYS, RangeCursor
from trioetcd.actors.mvcc.step_limits import NeedsIncrementalRun, run_to_end
from trioetcd.actors.mvcc.store import DELETED_KEYS, Answer, Store
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb as pb

KEYS = [b"%c%d" % (letter, number) for letter in b"abc" for number in range(4)]
ENDS = [b"", b"", b"b", b"c", b"a3", b"\0", *KEYS]
LEASES = (7, 8)


def new_store() -> Store:
    backend = Backend(MemoryEngine())
    leases = LeaseTable(backend, min_ttl=1)
    for lease in LEASES:
        leases.grant(lease, 60)
    store = Store(backend, leases)
    store.change_feed.activate(store.revision)
    return store


class Requests:
    """Made by chance: mostly such that can be done."""

    def __init__(self, rng: random.Random) -> None:
        self._rng = rng

    def bounds(self) -> dict[str, bytes]:
        return {"key": self._rng.choice(KEYS), "range_end": self._rng.choice(ENDS)}

    def range(self, revision: int) -> pb.RangeRequest:
        return pb.RangeRequest(
            **self.bounds(),
            limit=self._rng.choice([0, 0, 1, 3]),
            revision=self._rng.choice([0, 0, 0, max(0, revision - self._rng.randrange(5))]),
            count_only=self._rng.random() < 0.2,
            sort_target=self._rng.randrange(5),
            sort_order=self._rng.randrange(3),
        )

    def put(self) -> pb.PutRequest:
        return pb.PutRequest(
            key=self._rng.choice(KEYS),
            value=b"%d" % self._rng.randrange(4),
            lease=self._rng.choice([0, 0, *LEASES]),
            prev_kv=self._rng.random() < 0.3,
        )

    def delete(self) -> pb.DeleteRangeRequest:
        return pb.DeleteRangeRequest(**self.bounds(), prev_kv=self._rng.random() < 0.5)

    def compare(self) -> pb.Compare:
        name = self._rng.choice(["version", "mod_revision", "create_revision", "lease", "value"])
        given: dict[str, Any] = {name: b"1" if name == "value" else self._rng.choice([0, 1, 7])}
        target = {"mod_revision": "MOD", "create_revision": "CREATE"}.get(name, name.upper())
        return pb.Compare(
            **self.bounds(), **given, target=target, result=self._rng.choice([0, 1, 1, 3, 3, 2])
        )

    def txn(self, revision: int, *, reads: bool = False, depth: int = 2) -> pb.TxnRequest:
        request = pb.TxnRequest(compare=[self.compare() for _ in range(self._rng.randrange(3))])
        for branch in (request.success, request.failure):
            for _ in range(self._rng.randrange(4)):
                operation = branch.add()
                kind = 0 if reads else self._rng.randrange(4 if depth else 3)
                if kind == 0:
                    operation.request_range.CopyFrom(self.range(revision))
                elif kind == 1:
                    operation.request_put.CopyFrom(self.put())
                elif kind == 2:
                    operation.request_delete_range.CopyFrom(self.delete())
                else:
                    operation.request_txn.CopyFrom(self.txn(revision, depth=depth - 1))
        return request


APPLY: dict[type, Callable[[Store, Any], Answer]] = {
    pb.PutRequest: Store.apply_put,
    pb.DeleteRangeRequest: Store.apply_delete_range,
    pb.TxnRequest: apply_txn,
}


def outcome(apply: Callable[[Any], Answer], request: Any, pause: Callable[[], None]) -> object:
    """Return the answer or the kind of error, from one step or from all slices."""
    try:
        try:
            return apply(request)
        except NeedsIncrementalRun as long:
            while True:
                try:
                    next(long.work)
                except StopIteration as end:
                    return end.value
                pause()
    except EtcdError as refusal:
        return type(refusal)


def seen(store: Store, questions: list[pb.RangeRequest], txn: pb.TxnRequest) -> list[object]:
    """Return what clients can read at this moment, including the keys of leases."""
    heard: list[object] = [store.revision]
    for question in questions:
        cursor = store.cursor(question)
        while cursor.step():
            pass
        heard.append((cursor.current, cursor.body))
    whole = txn_cursor(store, txn)
    while whole.step():
        pass
    heard.append((whole.current, whole.body))
    assert isinstance(store.leases, LeaseTable)
    return heard + [store.leases.keys_of(lease) for lease in LEASES]


@pytest.mark.quick(5)
@pytest.mark.parametrize("seed", range(30))
def test_incremental_work_has_the_same_result_and_is_unpublished_until_its_end(
    seed: int, monkeypatch: pytest.MonkeyPatch
):
    monkeypatch.setattr("trioetcd.actors.mvcc.txn.SLICE_KEYS", 2)
    monkeypatch.setattr("trioetcd.actors.mvcc.store.DELETED_KEYS", 2)
    monkeypatch.setattr("trioetcd.actors.mvcc.txn.SLICE_OPERATIONS", 2)
    monkeypatch.setattr(RangeCursor.step, "__defaults__", (2,))
    rng = random.Random(seed)
    requests = Requests(rng)
    whole, sliced = new_store(), new_store()
    sliced.step_keys = rng.choice([0, 3])
    pauses = 0
    told: dict[bool, list[Event]] = {True: [], False: []}
    for _ in range(60):
        make = rng.choice([requests.put, requests.delete, lambda: requests.txn(whole.revision)])
        request = make()
        questions = [pb.RangeRequest(key=b"a", range_end=b"\0"), requests.range(0)]
        read_only = requests.txn(0, reads=True)
        before = seen(sliced, questions, read_only)

        def pause() -> None:
            nonlocal pauses
            pauses += 1
            assert seen(sliced, questions, read_only) == before  # noqa: B023
            if rng.random() < 0.2:
                told[True] += sliced.change_feed.drain(sliced.revision)[1]
                assert all(event.main <= sliced.revision for event in told[True])

        apply = APPLY[type(request)]
        expected = outcome(partial(apply, whole), request, pause)
        assert outcome(partial(apply, sliced), request, pause) == expected, request
    assert pauses
    assert hash_of(sliced) == hash_of(whole)
    told[True] += sliced.change_feed.drain(sliced.revision)[1]
    told[False] += whole.change_feed.drain(whole.revision)[1]
    assert told[True] == told[False]


@pytest.mark.parametrize("kind", ["reads", "writes", "compares"])
def test_short_ranges_of_a_transaction_are_not_all_read_in_one_step(kind: str):
    store = new_store()
    store.step_keys = SLICE_KEYS
    for number in range(SLICE_KEYS // 2):
        store.apply_put(pb.PutRequest(key=b"k%04d" % number))
    request = pb.TxnRequest()
    for number in range(20):
        if kind == "compares":
            request.compare.add(key=b"k", range_end=b"l%d" % number, result=1, version=0)
        else:
            request.success.add(request_range=pb.RangeRequest(key=b"k", range_end=b"l"))
    if kind == "reads":
        pauses = list(iter(txn_cursor(store, request).step, False))
    else:
        request.success.add(request_put=pb.PutRequest(key=b"a"))
        pauses = []
        outcome(partial(apply_txn, store), request, lambda: pauses.append(None))
    assert len(pauses) >= 10


def dictionaries_in(root: object) -> list[dict]:
    """Return the dictionaries that an object holds, except through modules and classes."""
    found, waiting = {}, [root]
    while waiting:
        one = waiting.pop()
        if id(one) not in found and not isinstance(one, type | ModuleType | FunctionType):
            found[id(one)] = one
            waiting += gc.get_referents(one)
    return [one for one in found.values() if isinstance(one, dict)]


@pytest.mark.slow
@pytest.mark.parametrize("has_lease_for_each_key", [False, True])
def test_no_dictionary_grows_with_the_size_of_a_deletion(monkeypatch, has_lease_for_each_key: bool):
    """Python rebuilds a growing dictionary in one step."""
    monkeypatch.setattr("trioetcd.actors.backend.backend.PART_ROWS", DELETED_KEYS)
    store, count = new_store(), 10 * DELETED_KEYS
    for number in range(count):
        lease = 100 + number if has_lease_for_each_key else LEASES[0]
        if has_lease_for_each_key:
            store.leases.grant(lease, 60)
        store.apply_plain_put(b"k%d" % number, b"", lease)
    commit(store)
    before = [(one, len(one)) for one in dictionaries_in(store)]
    sizes = {id(one): size for one, size in before}
    store.begin_unpublished()
    run_to_end(store.delete_range_incrementally(pb.DeleteRangeRequest(key=b"k", range_end=b"l")))
    assert len(store.index) == 0
    assert max(len(one) - sizes.get(id(one), 0) for one in dictionaries_in(store)) <= DELETED_KEYS
