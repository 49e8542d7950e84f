"""Listings in pages, all of one revision.

If the server has RangeStream (etcd 3.7, trioetcd), all pages but the first come in one stream,
which the server pauses while the program does not read.  Otherwise, and after a broken stream, each
page is a range of its own.
"""

from __future__ import annotations

from collections import deque
from typing import Self

import trio

from trioetcd.client.calls import may_go_on
from trioetcd.client.credentials import STALE
from trioetcd.client.endpoints import READ, Endpoints
from trioetcd.client.message_decoding import decoded
from trioetcd.client.open_stream import Streaming
from trioetcd.client.values import Data, KeyValue, Listing, key_value, prefix_range
from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.pb import etcdserverpb

_RANGE, _RANGE_STREAM = "/etcdserverpb.KV/Range", "/etcdserverpb.KV/RangeStream"


class Pages(Streaming):
    """Iterate over listings of one revision, from one task at a time, also after a cancellation.

    The `count` of a page is the number of keys from its first one on; `total` stays the same.

    Invariant: all keys before `_next` were handed out or are in `_ready`.
    """

    def __init__(self, endpoints: Endpoints, prefix: Data, page_keys: int, revision: int) -> None:
        super().__init__(endpoints)
        if page_keys < 1:
            raise ValueError(f"a page has one key or more, not {page_keys}")
        self._next, self._end = prefix_range(prefix)
        self._page_keys = page_keys
        self._revision = revision  # 0: set by the first page
        self._left: int | None = None  # keys that were not handed out; None: not known yet
        self._ready: deque[KeyValue] = deque()
        self._total = 0

    @property
    def total(self) -> int:
        """The number of keys on all pages; 0 until the first page is there."""
        return self._total

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> Listing:
        """Raises Compacted: the revision was compacted on the way."""
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._left == 0:
            raise StopAsyncIteration
        while self._left is None or len(self._ready) < min(self._page_keys, self._left):
            if self._left is None or not await self._take():
                here = len(self._ready)
                self._left = here + await self._ask()
                self._total = self._total or self._left
        items = tuple(self._ready.popleft() for _ in range(min(self._page_keys, self._left)))
        count, self._left = self._left, self._left - len(items)
        if not self._left:
            self._drop()
        return Listing(items, count, self._left > 0, self._revision)

    def _add(self, answer: etcdserverpb.RangeResponse) -> None:
        self._ready.extend(map(key_value, answer.kvs))
        if answer.kvs:
            self._next = answer.kvs[-1].key + b"\0"

    async def _ask(self) -> int:
        """Read the rest of a page by a range.  Returns the number of keys from `_next` on."""
        request = self._request(self._page_keys - len(self._ready))
        answer = await self._endpoints.call(
            _RANGE, request.SerializeToString(), etcdserverpb.RangeResponse, READ
        )
        self._revision = self._revision or answer.header.revision
        self._add(answer)
        return answer.count

    def _request(self, limit: int) -> etcdserverpb.RangeRequest:
        return etcdserverpb.RangeRequest(
            key=self._next, range_end=self._end, limit=limit, revision=self._revision
        )

    # -- The stream

    async def _take(self) -> bool:
        """Take the next part of the stream; False if the stream is over or broken."""
        if not self._endpoints.streams_ranges:
            return False
        answer: etcdserverpb.RangeStreamResponse | None = None
        try:
            if self._stream is None:
                self._stream = await self._begun()
            message = await self._stream.receive()
            if message is not None:
                answer = decoded(etcdserverpb.RangeStreamResponse, message)
        except EtcdError as error:
            if error.status is Status.UNIMPLEMENTED:
                self._endpoints.streams_ranges = False
            elif not (
                may_go_on(error)
                or isinstance(error, STALE)
                or self._endpoints.passes_over(error, self._stream)
            ):
                self._drop()
                raise
        if answer is None:
            self._drop()
            return False
        self._add(answer.range_response)
        return True

    async def _begun(self) -> ClientStreamingCall:
        stream = await self._endpoints.open_stream(_RANGE_STREAM, await self._endpoints.metadata())
        try:
            stream.send_nowait(self._request(0).SerializeToString())
            stream.done_sending()
        except trio.BrokenResourceError:
            pass  # the stream has ended; `receive` raises the reason
        return stream
