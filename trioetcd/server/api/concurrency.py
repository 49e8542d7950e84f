"""Parts of locks and elections: keys under a common prefix, of which the oldest one holds.

Source: etcd client/v3/concurrency (key.go, session.go), as its lock and election services use it.
"""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress

import trio

from trioetcd.server.api.local_calls import Caller, LocalStream
from trioetcd.server.api.proposals import Proposals
from trioetcd.wire.errors import Compacted, EtcdError, Refused, Status
from trioetcd.wire.pb import etcdserverpb, mvccpb

SESSION_TTL = 60  # seconds; TTL of the lease that is granted when a request has none
CLEANUP_SECONDS = 5.0  # to delete the key of a client that has gone

Range = etcdserverpb.RangeRequest
_KV = "/etcdserverpb.KV"


async def session(caller: Caller, lease: int) -> int:
    """The lease in the request, or a new one, which the client has to keep alive."""
    if lease:
        return lease
    request = etcdserverpb.LeaseGrantRequest(TTL=SESSION_TTL)
    answer = await caller.unary("/etcdserverpb.Lease/LeaseGrant", request)
    return etcdserverpb.LeaseGrantResponse.FromString(answer).ID


def own_key(prefix: bytes, lease: int) -> bytes:
    """The key with which a session waits: one for each lease and name."""
    return prefix + (b"%x" % lease if lease >= 0 else b"-%x" % -lease)


def prefix_end(prefix: bytes) -> bytes:
    """The end of the range of keys with this prefix, which must end in a slash."""
    return prefix[:-1] + bytes((prefix[-1] + 1,))


def created_first(prefix: bytes) -> Range:
    return Range(
        key=prefix,
        range_end=prefix_end(prefix),
        sort_target=Range.CREATE,
        sort_order=Range.ASCEND,
        limit=1,
    )


async def read(caller: Caller, request: Range) -> etcdserverpb.RangeResponse:
    return etcdserverpb.RangeResponse.FromString(await caller.unary(f"{_KV}/Range", request))


async def commit(caller: Caller, request: etcdserverpb.TxnRequest) -> etcdserverpb.TxnResponse:
    return etcdserverpb.TxnResponse.FromString(await caller.unary(f"{_KV}/Txn", request))


async def delete(caller: Caller, key: bytes) -> etcdserverpb.DeleteRangeResponse:
    request = etcdserverpb.DeleteRangeRequest(key=key)
    answer = await caller.unary(f"{_KV}/DeleteRange", request)
    return etcdserverpb.DeleteRangeResponse.FromString(answer)


def if_created_at(key: bytes, revision: int) -> etcdserverpb.Compare:
    """A comparison with the key's create revision; 0 means that the key does not exist."""
    return etcdserverpb.Compare(
        key=key,
        target=etcdserverpb.Compare.CREATE,
        result=etcdserverpb.Compare.EQUAL,
        create_revision=revision,
    )


async def wait_for_those_before(caller: Caller, prefix: bytes, revision: int) -> None:
    """Wait until all keys with the prefix that were created before `revision` are deleted."""
    while True:
        request = Range(
            key=prefix,
            range_end=prefix_end(prefix),
            sort_target=Range.CREATE,
            sort_order=Range.DESCEND,
            limit=1,
            max_create_revision=revision - 1,
        )
        found = await read(caller, request)
        if not found.kvs:
            return
        async with watch(caller, found.kvs[0].key, found.header.revision) as changes:
            async for response in changes:
                if any(event.type == mvccpb.Event.DELETE for event in response.events):
                    break


@asynccontextmanager
async def watch(
    caller: Caller, key: bytes, revision: int, range_end: bytes = b""
) -> AsyncIterator[Watched]:
    """Watch from `revision` on; yields responses that have events.  Iterating raises EtcdError."""
    create = etcdserverpb.WatchCreateRequest(key=key, range_end=range_end, start_revision=revision)
    request = etcdserverpb.WatchRequest(create_request=create)
    async with caller.stream("/etcdserverpb.Watch/Watch", request) as stream:
        yield Watched(stream)


class Watched:
    def __init__(self, stream: LocalStream) -> None:
        self._stream = stream

    def __aiter__(self) -> Watched:
        return self

    async def __anext__(self) -> etcdserverpb.WatchResponse:
        while (message := await self._stream.next()) is not None:
            response = etcdserverpb.WatchResponse.FromString(message)
            if response.canceled:
                if response.compact_revision:
                    raise Compacted
                raise Refused(Status.UNKNOWN, response.cancel_reason)
            if response.events:
                return response
        if self._stream.error is not None:
            raise self._stream.error
        raise Refused(Status.UNKNOWN, "lost watcher waiting for delete")


async def take_back(proposals: Proposals, key: bytes, revision: int) -> None:
    """Delete the key of a call that failed, or the sessions behind it would wait in vain.

    With the member's own rights: the client may have gone, or its token may have expired meanwhile.
    """
    request = etcdserverpb.TxnRequest(compare=[if_created_at(key, revision)])
    request.success.add().request_delete_range.key = key
    with trio.move_on_after(CLEANUP_SECONDS, shield=True), suppress(EtcdError):
        await proposals.propose_as_member("txn", request.SerializeToString())
