"""A database matches a log if its keys are the result of the log's writes, and only then."""

import random

import pytest

from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.auth.tokens import NoTokens
from trioetcd.actors.backend import buckets
from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.mvcc.rows import is_tombstone, parse_row
from trioetcd.server.integrity.write_proof import LoggedWrites, Proof
from trioetcd.server.storage.state import ReplicatedState
from trioetcd.wire.pb import etcdserverpb as pb

LEASE = 7


def put(key, value, **options):
    return "put", pb.PutRequest(key=key, value=value, **options)


def delete(key, end=b""):
    return "delete_range", pb.DeleteRangeRequest(key=key, range_end=end)


def txn(when, then=(), otherwise=()):
    success, failure = (
        [pb.RequestOp(**{f"request_{name}": request}) for name, request in branch]
        for branch in (then, otherwise)
    )
    return "txn", pb.TxnRequest(compare=when, success=success, failure=failure)


def has(key, value):
    return pb.Compare(key=key, target=pb.Compare.VALUE, value=value)


def lacks(key, end=b""):
    return pb.Compare(key=key, range_end=end, target=pb.Compare.VERSION, version=0)


GRANT = "lease_grant", pb.LeaseGrantRequest(ID=LEASE, TTL=60)
REVOKE = "lease_revoke", pb.LeaseRevokeRequest(ID=LEASE)
NO_SPACE = "alarm", pb.AlarmRequest(action=pb.AlarmRequest.ACTIVATE, memberID=1, alarm=pb.NOSPACE)
OLD = put(b"k", b"old")


def database_after(writes):
    """The newest put, and the row of each key."""
    rows = Backend(MemoryEngine())
    state = ReplicatedState(rows, 1, NoTokens())
    for name, request in writes:
        state.applier.apply(wrap(tag_of(name), request.SerializeToString(), header_field(9, "")), 1)
    newest, live = None, {}
    for revision, data in rows.scan(buckets.KEY):
        row = parse_row(data)
        if is_tombstone(revision):
            del live[row.key]
        else:
            newest = live[row.key] = row
    return newest, live


def prove(database, log):
    newest, live = database_after(database)
    writes = LoggedWrites(newest, lambda request, key: key == b"denied")
    for name, request in log:
        writes.add(pb.InternalRaftRequest(**{name: request}))
    return writes.prove(live, {key: live[key] for key in writes.named_keys() if key in live})


@pytest.mark.parametrize("log", [[], [GRANT], [delete(b"other")], [txn([lacks(b"k")])]])
def test_a_log_without_puts_proves_nothing(log):
    assert prove([OLD, *log], log) is Proof.UNKNOWN


CHANGES = {
    "put": [put(b"k", b"new")],
    "another key": [put(b"other", b"new")],
    "deletion": [delete(b"k")],
    "deletion of a range": [delete(b"a", b"z")],
    "deletion of all": [delete(b"\0", b"\0")],
    "deletion under an alarm": [NO_SPACE, delete(b"k")],
    "swap": [txn([has(b"k", b"old")], [put(b"k", b"new")])],
    "conditional deletion": [txn([has(b"k", b"old")], [delete(b"k")])],
    "other branch": [txn([lacks(b"k")], [], [put(b"k", b"new")])],
    "both branches": [txn([lacks(b"j")], [put(b"j", b"1")], [put(b"k", b"2")])],
    "nested": [txn([], [txn([lacks(b"j")], [put(b"j", b"1")], [delete(b"k")])])],
    "condition on a range": [txn([lacks(b"x", b"z")], [put(b"k", b"new")])],
    "leased key": [GRANT, put(b"j", b"1", lease=LEASE)],
    "expiry": [GRANT, put(b"k", b"", lease=LEASE, ignore_value=True), REVOKE],
}
WITHOUT_EFFECT = {
    "second creation": [txn([lacks(b"k")], [put(b"k", b"new")])],
    "lost lock": [txn([has(b"lock", b"mine")], [put(b"k", b"new"), delete(b"j")])],
    "failed deletion": [txn([has(b"k", b"other")], [delete(b"k")])],
    "unused branch": [txn([has(b"k", b"old")], [], [put(b"k", b"new")])],
    "alarm": [NO_SPACE, put(b"k", b"new")],
    "expired lease": [GRANT, REVOKE, put(b"k", b"new", lease=LEASE)],
    "empty range": [delete(b"z", b"a")],
}


@pytest.mark.parametrize(
    "writes", (CHANGES | WITHOUT_EFFECT).values(), ids=CHANGES | WITHOUT_EFFECT
)
def test_the_logs_own_database_matches(writes):
    log = [OLD, *writes]
    assert prove([put(b"restored", b"1"), *log], log) is Proof.MATCHES


@pytest.mark.parametrize("writes", CHANGES.values(), ids=CHANGES)
def test_a_twin_that_lacks_a_change_differs(writes):
    assert prove([OLD], [OLD, *writes]) is Proof.DIFFERS


def test_a_twin_that_lacks_an_expiry_differs():
    leased = [GRANT, put(b"k", b"1", lease=LEASE)]
    assert prove(leased, [*leased, REVOKE]) is Proof.DIFFERS


@pytest.mark.parametrize("own", [put(b"k", b"other"), put(b"other", b"1"), delete(b"k")])
def test_a_twin_with_a_write_of_its_own_differs(own):
    assert prove([OLD, own], [OLD]) is Proof.DIFFERS


def test_only_a_denied_put_may_be_missing():
    assert prove([OLD], [OLD, put(b"denied", b"1")]) is Proof.MATCHES
    assert prove([OLD], [put(b"permitted", b"1"), OLD]) is Proof.DIFFERS


def test_a_write_whose_condition_has_changed_since_cannot_be_explained():
    log = [OLD, txn([has(b"lock", b"mine")], [put(b"k", b"new")]), put(b"lock", b"mine")]
    assert prove(log, log) is Proof.DIFFERS


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(10))
def test_no_earlier_state_of_random_writes_matches_unless_it_is_the_same(seed):
    rng, log = random.Random(seed), [OLD]
    for number in range(25):
        key, value = rng.choice([b"j", b"k", b"l"]), b"%d" % number
        write = rng.choice([put(key, value), put(key, value), delete(key)])
        condition = rng.choice([lacks(key), has(key, b"%d" % (number - 1))])
        log.append(rng.choice([write, txn([condition], [write]), txn([condition], [], [write])]))
    assert prove(log, log) is Proof.MATCHES
    for end in range(1, len(log)):
        is_same = database_after(log[:end])[1] == database_after(log)[1]
        assert is_same or prove(log[:end], log) is Proof.DIFFERS
