"""Reads of many keys, alone or in one transaction, and the check that the answers are exact.

An answer must agree, byte for byte, with the log of changes at its revision: keys, values, count,
and whether there are more keys than the limit.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import islice
from typing import Any

import trio
from sortedcontainers import SortedDict

from tests.sim.checks.history import Event, Listing, Operation, Range
from tests.sim.checks.serializability import Horizon, Log
from tests.sim.checks.violations import Violation
from tests.sim.workloads.client import Client
from trioetcd.wire.errors import Compacted, EtcdError, FutureRevision
from trioetcd.wire.pb import etcdserverpb, mvccpb

_Request, _Response = etcdserverpb.RangeRequest, etcdserverpb.RangeResponse


async def list_ranges(
    client: Client, ranges: Sequence[Range], *, is_serializable: bool = False
) -> Listing:
    """Read all ranges in one call, and note the answers."""
    trace = client.notes.trace
    listing = Listing(client.number, tuple(ranges), is_serializable, trio.current_time())
    client.notes.listings.append(listing)
    trace.note(client.name, f"lists {listing.ranges}")
    requests = [_request(one, is_serializable) for one in ranges]
    try:
        if len(ranges) == 1:
            answer = await client.call("/etcdserverpb.KV/Range", requests[0].SerializeToString())
            response = _Response.FromString(answer)
            found, revision = [response], response.header.revision
        else:
            operations = [etcdserverpb.RequestOp(request_range=one) for one in requests]
            txn = etcdserverpb.TxnRequest(success=operations)
            answer = await client.call("/etcdserverpb.KV/Txn", txn.SerializeToString())
            done = etcdserverpb.TxnResponse.FromString(answer)
            found, revision = [one.response_range for one in done.responses], done.header.revision
    except EtcdError as error:
        client.notes.refused(error)
        trace.note(client.name, f"receives {error}")
        listing.refusal = error
        return listing
    trace.note(client.name, f"gets {[one.count for one in found]} keys at {revision}")
    for one in found:
        one.ClearField("header")
    listing.bodies = tuple(one.SerializeToString() for one in found)
    listing.revision, listing.returned = revision, trio.current_time()
    return listing


def _request(one: Range, is_serializable: bool) -> etcdserverpb.RangeRequest:
    order = (_Request.DESCEND, _Request.MOD) if one.newest_first else (_Request.NONE, _Request.KEY)
    return _Request(
        key=one.key,
        range_end=one.range_end,
        revision=one.revision,
        limit=one.limit,
        keys_only=one.keys_only,
        count_only=one.count_only,
        serializable=is_serializable,
        sort_order=order[0],
        sort_target=order[1],
    )


def check_listings(
    listings: Sequence[Listing], operations: Sequence[Operation], compacted: int, log: Log
) -> None:
    """Check all answers.  `compacted` is the latest revision that a client asked to compact.

    Raises:
        Violation
    """
    due: dict[int, list[tuple[Listing, Range, bytes]]] = {}
    for listing in listings:
        _check_refusal(listing, compacted)
        for asked, body in zip(listing.ranges, listing.bodies, strict=bool(listing.revision)):
            due.setdefault(asked.revision or listing.revision, []).append((listing, asked, body))
    for revision, state in _states(log):
        for listing, asked, body in due.pop(revision, ()):
            wanted = _answer(asked, state)
            if body != wanted.SerializeToString():
                raise Violation(
                    f"{_name(listing)}: {_difference(_Response.FromString(body), wanted)}"
                )
    if due:
        raise Violation(f"a listing at {max(due)}; the log ends at {max(log, default=1)}")
    _check_time(listings, operations)


def _name(listing: Listing) -> str:
    return (
        f"client {listing.client} asked for {listing.ranges} at {listing.called:.6f} and was "
        f"answered at {listing.returned:.6f}, revision {listing.revision}"
    )


def _check_refusal(listing: Listing, compacted: int) -> None:
    """Check that a refusal because of the revision was right."""
    asked = [one.revision for one in listing.ranges if one.revision]
    if isinstance(listing.refusal, Compacted) and min(asked, default=compacted) >= compacted:
        raise Violation(f"{_name(listing)}: compacted, but the last compaction was at {compacted}")
    if isinstance(listing.refusal, FutureRevision) and not listing.is_serializable:
        raise Violation(f"{_name(listing)}: a future revision, but it had been seen")


def _states(log: Log) -> Iterator[tuple[int, SortedDict]]:
    """Each revision with the events that made the keys which exist at it."""
    state: SortedDict = SortedDict()
    yield 1, state
    for revision in sorted(log):
        for event in log[revision]:
            if event.value is None:
                del state[event.key]
            else:
                state[event.key] = event
        yield revision, state


def _answer(asked: Range, state: SortedDict) -> etcdserverpb.RangeResponse:
    keys = state.irange(asked.key, asked.range_end, inclusive=(True, False))
    events = [state[key] for key in keys]
    count = len(events)
    if asked.count_only:
        return _Response(count=count)
    if asked.newest_first:
        events.sort(key=_revision, reverse=True)
    limit = asked.limit or count
    kvs = [_keyvalue(event, asked.keys_only) for event in islice(events, limit)]
    return _Response(kvs=kvs, more=count > limit, count=count)


_revision: Callable[[Event], int] = lambda event: event.revision  # noqa: E731


def _keyvalue(event: Event, keys_only: bool) -> mvccpb.KeyValue:
    more: dict[str, Any] = {} if keys_only else {"value": event.value}
    return mvccpb.KeyValue(
        key=event.key,
        mod_revision=event.revision,
        create_revision=event.create_revision,
        version=event.version,
        lease=event.lease,
        **more,
    )


def _difference(found: etcdserverpb.RangeResponse, wanted: etcdserverpb.RangeResponse) -> str:
    """How two answers differ, in a few words."""
    words = [
        f"{name} {getattr(found, name)} instead of {getattr(wanted, name)}"
        for name in ("count", "more")
        if getattr(found, name) != getattr(wanted, name)
    ]
    rows = [{kv.key: kv.SerializeToString() for kv in one.kvs} for one in (found, wanted)]
    missing, invented = sorted(rows[1].keys() - rows[0]), sorted(rows[0].keys() - rows[1])
    other = sorted(key for key in rows[0].keys() & rows[1] if rows[0][key] != rows[1][key])
    for name, keys in (("missing", missing), ("not there", invented), ("other values", other)):
        if keys:
            words.append(f"{len(keys)} keys {name}, the first {keys[0]!r}")
    return "; ".join(words) or "the keys are in another order"


def _check_time(listings: Sequence[Listing], operations: Sequence[Operation]) -> None:
    """Check that a linearizable read saw every revision that was known when it was made."""
    seen = [(one.returned, one.result.revision) for one in operations if one.result is not None]
    seen += [(one.returned, one.revision) for one in listings if one.revision]
    done = Horizon(seen)
    for one in listings:
        if one.revision and not one.is_serializable and one.revision < done.before(one.called):
            raise Violation(f"{_name(one)}, but {done.before(one.called)} had been seen before")
