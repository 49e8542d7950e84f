"""Watches of past events for servers that do not report when a watch has caught up.

Source: etcd 3.5.1 server/mvcc/watchable_store.go (syncWatchers), watcher_group.go (choose),
server/proxy/grpcproxy/watch_broadcasts.go (coalesce).
"""

from __future__ import annotations

from contextlib import suppress

import trio

from trioetcd.client.watch import Batch, Watch, revision_of
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.pb import etcdserverpb

PAGE_REVISIONS = 1000  # that etcd sends to a watcher in one pass; its watchBatchMaxRevs
SENTINELS = 8  # in each of the two rounds
ALWAYS_COMPACTED = -2  # a store that was never compacted has the compaction revision -1


class PagedWatch(Watch):
    """Reads one message of events, a page, from each stream, and then resumes on a new stream.

    After the first message, etcd's gRPC proxy takes a watcher for up to date.  It may merge the
    watcher with another one of the same keys, and so skip events.
    """

    def _handle(self, answer: etcdserverpb.WatchResponse) -> None:
        ends_page = bool(answer.events or self._begun) and not answer.fragment
        super()._handle(answer)
        if ends_page:
            self._end_page()

    def _end_page(self) -> None:
        self._drop()


class SentinelWatch(PagedWatch):
    """Reports progress once it has caught up, on a member of etcd before 3.4.31 and 3.5.13.

    etcd serves all watchers that are behind in periodic passes.  A page that is not full is the
    last one, provided that the watch has no filter.  But etcd does not send an empty page.  So the
    stream also gets sentinels: watchers of a compacted revision, which etcd cancels at the start of
    a pass.  The response to a second round of sentinels follows all events of the first one's pass.

    If more than 512 watchers are behind, a pass serves a random part of them, and proves nothing.
    It also cancels sentinels without removing them, which shows when one is canceled twice.
    """

    async def _confirm(self, stream: ClientStreamingCall) -> None:
        await super()._confirm(stream)
        self._revisions: set[int] = set()  # of this page
        self._passed: set[int] = set()  # the ids of canceled sentinels
        if self._is_confirmed:
            self._send_sentinels(stream)

    def _send_sentinels(self, stream: ClientStreamingCall) -> None:
        with suppress(trio.BrokenResourceError, EtcdError):  # `receive` raises why it has ended
            for _ in range(SENTINELS):
                stream.send_nowait(self._wanted.request(ALWAYS_COMPACTED), expects_response=False)

    async def _message(self, stream: ClientStreamingCall) -> bytes | None:
        """The next message that is not for a sentinel; None to resume on a new stream."""
        while (message := await super()._message(stream)) is not None:
            answer = self._decode(message)
            if answer.watch_id <= 0 or answer.cancel_reason:  # the first watcher has the id 0
                self._revisions.update(map(revision_of, answer.events))
                return message
            if not answer.compact_revision:
                continue
            if answer.watch_id in self._passed:
                break
            self._passed.add(answer.watch_id)
            if len(self._passed) == SENTINELS:
                self._send_sentinels(stream)
            elif len(self._passed) == 2 * SENTINELS:
                self._end_page()
                break
        return None

    def _end_page(self) -> None:
        if len(self._revisions) < PAGE_REVISIONS:
            self._ready.append(Batch(self._store_revision))
        super()._end_page()
