"""The checker of lists: it accepts what is exact, and nothing else."""

from dataclasses import replace

import pytest

from tests.sim.checks.history import Event, Listing, Operation, Put, Range, WriteResult
from tests.sim.checks.serializability import log_of
from tests.sim.checks.violations import Violation
from tests.sim.workloads.listings import check_listings
from trioetcd.wire.errors import Compacted, FutureRevision
from trioetcd.wire.pb import etcdserverpb, mvccpb

A, B, C = (mvccpb.KeyValue(key=key, create_revision=2, version=1) for key in (b"a", b"b", b"c"))
for kv, revision, value in ((A, 2, b"1"), (B, 2, b"2"), (C, 2, b"3")):
    kv.mod_revision, kv.value = revision, value
NEWER = mvccpb.KeyValue(key=b"a", value=b"4", create_revision=2, mod_revision=3, version=2)
LOG = log_of(
    [
        *(Event(2, kv.key, kv.value, 2, 1) for kv in (A, B, C)),
        Event(3, b"a", b"4", 2, 2),
        Event(4, b"b", None),
    ]
)
ALL = Range(b"a", b"z")


def listing(
    asked: Range,
    *kvs: mvccpb.KeyValue,
    count: int,
    revision: int = 4,
    more: bool = False,
    called: float = 5,
) -> Listing:
    body = etcdserverpb.RangeResponse(kvs=kvs, count=count, more=more).SerializeToString()
    return Listing(1, (asked,), False, called, called + 1, revision, (body,))


def check(*listings: Listing, compacted: int = 0) -> None:
    put = Operation(1, Put(b"a", b"4"), 1, 2, WriteResult(3))
    check_listings(listings, [put], compacted, LOG)


@pytest.mark.parametrize(
    "exact",
    [
        listing(ALL, NEWER, C, count=2),
        listing(ALL._replace(revision=2), A, B, C, count=3),
        listing(ALL._replace(revision=3, limit=2), NEWER, B, count=3, more=True),
        listing(ALL._replace(limit=2), NEWER, C, count=2),
        listing(ALL._replace(count_only=True), count=2),
        listing(ALL._replace(revision=3, newest_first=True, limit=1), NEWER, count=3, more=True),
        listing(Range(b"b", b"c"), count=0),
        listing(ALL, NEWER, B, C, count=3, revision=3),
    ],
)
def test_an_exact_listing_is_accepted_until_its_count_is_changed(exact: Listing):
    check(exact)
    body = etcdserverpb.RangeResponse.FromString(exact.bodies[0])
    body.count += 1
    with pytest.raises(Violation, match=f"count {body.count} instead of {body.count - 1}"):
        check(replace(exact, bodies=(body.SerializeToString(),)))


@pytest.mark.parametrize(
    ("wrong", "words"),
    [
        (listing(ALL, NEWER, count=1), "1 keys missing, the first b'c'"),
        (listing(ALL, NEWER, C, count=3), "count 3 instead of 2"),
        (listing(ALL, NEWER, C, count=2, more=True), "more True instead of False"),
        (listing(ALL, NEWER, B, C, count=3), "1 keys not there, the first b'b'"),
        (listing(ALL, A, C, count=2), "1 keys other values, the first b'a'"),
        (listing(ALL, C, NEWER, count=2), "in another order"),
        (listing(ALL, A, B, C, count=3, revision=2), "3 had been seen before"),
        (listing(ALL, NEWER, C, count=2, revision=5), "the log ends at 4"),
        (Listing(1, (ALL,), False, 5, refusal=Compacted()), "the last compaction was at 0"),
        (Listing(1, (ALL,), False, 5, refusal=FutureRevision()), "it had been seen"),
    ],
)
def test_an_inexact_listing_is_detected(wrong: Listing, words: str):
    with pytest.raises(Violation, match=words):
        check(wrong)


def test_an_old_revision_may_have_been_compacted():
    refused = Listing(1, (ALL._replace(revision=2),), False, 5, refusal=Compacted())
    check(refused, compacted=3)
    with pytest.raises(Violation):
        check(refused, compacted=2)
