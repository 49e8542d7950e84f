"""Keeps a watch on the cluster open for each feed, with the credentials of one of its clients.

A *feed* is one watch on the cluster that serves the proxy's own watchers.  `Sharing` decides which
feeds exist.  A shared feed serves many clients, and waits for none of them.  A catch-up feed reads
the history for one client, its *owner*, and advances only while that client can take more events.
Feeds with the same credentials and the same owner, or with none, travel on one `FeedStream`.

A member checks a token when it creates a watch, which a direct client has to do again after a
failover.  So before a feed resumes, the credentials of all its clients are checked again.

A member of trioetcd ends a watch when its user loses the permission, so all clients of a feed must
have the same user there.  Go's etcd neither does that nor names a token's user, so different users
share a feed, whose `range.user` is empty.  If such a feed resumes at a member that does name users,
the streams of its clients end, and they watch again.
"""

from functools import partial

import trio

from trioetcd.grpc_proxy.upstream import RETRY_SECONDS, Upstream
from trioetcd.grpc_proxy.watches.feed_stream import FeedStream, Watch
from trioetcd.grpc_proxy.watches.permission import check, identify
from trioetcd.grpc_proxy.watches.sharing import Client, Feed, Sharing
from trioetcd.wire.errors import EtcdError, Refused, Status
from trioetcd.wire.grpc.client.failures import classify
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.support.fan_out import ask_all

MAX_CHECKS = 128  # of credentials at one time, after a failover

type _StreamKey = tuple[Headers, Client | None]  # the credentials, and the owner


class Feeds:
    """Does the I/O for `sharing`, as its `Cluster`, with a task for each feed and each feed stream.

    Invariant: `sharing` calls `drop` in the step that removes a feed's last watcher.  So a feed
    whose task is not cancelled has at least one client.
    """

    def __init__(self, upstream: Upstream, namespace: bytes, nursery: trio.Nursery) -> None:
        self.sharing = Sharing(self)
        self.watches: dict[Feed, Watch] = {}  # the latest one of each feed
        self._upstream = upstream
        self._namespace = namespace
        self._nursery = nursery
        self._scopes: dict[Feed, trio.CancelScope] = {}
        self._streams: dict[_StreamKey, FeedStream] = {}  # the newest for each key
        self._checks = trio.Semaphore(MAX_CHECKS)

    def follow(self, feed: Feed) -> None:
        self._scopes[feed] = trio.CancelScope()
        self._nursery.start_soon(self._keep_open, feed, self._scopes[feed])

    def drop(self, feed: Feed) -> None:
        self._scopes.pop(feed).cancel()
        if watch := self.watches.pop(feed, None):
            watch.stream.remove(watch)

    def request_progress(self, client: Client) -> None:
        for watcher in client.watchers.values():
            if watcher.source in self.watches:
                self.watches[watcher.source].stream.request_progress()

    async def _keep_open(self, feed: Feed, scope: trio.CancelScope) -> None:
        with scope:
            while True:
                if feed.owner:
                    await feed.owner.sink.wait_for_capacity()
                await trio.lowlevel.checkpoint_if_cancelled()  # the feed may have been dropped
                await self._watch(feed)
                await trio.sleep(RETRY_SECONDS)
                distinct = dict.fromkeys(client.credentials for client in feed.clients)
                if len(distinct) > 1:  # with only one set of credentials, the new watch checks it
                    await ask_all(distinct, partial(self._check_again, feed))

    async def _watch(self, feed: Feed) -> None:
        """Create a watch for the feed, and wait until that watch ends.

        It uses the credentials of the newest client, which have passed a check most recently.
        A stream does not accept the request if it is closing, or if the watch starts in the past
        and the response to an earlier progress request could be mistaken for the watch's own.
        """
        credentials, request = feed.clients[-1].credentials, self.sharing.request(feed)
        key = credentials, feed.owner
        if key not in self._streams or not self._streams[key].accepts(request):
            self._streams[key] = FeedStream(self._upstream, self.sharing, self._namespace, *key)
            self._nursery.start_soon(self._run_stream, key, self._streams[key])
        watch = self.watches[feed] = self._streams[key].add(feed, request)
        await watch.ended.wait()
        if watch.refusal:
            self._expel(feed, credentials, _not_resumed(watch.refusal))
        elif (error := watch.stream.error) and not classify(error).blames_endpoint:
            self._expel(feed, credentials, error)

    async def _run_stream(self, key: _StreamKey, stream: FeedStream) -> None:
        await stream.run()
        if self._streams.get(key) is stream:
            del self._streams[key]

    async def _check_again(self, feed: Feed, credentials: Headers) -> None:
        """Expel the clients with these credentials, unless they may still read from the feed."""
        try:
            async with self._checks:
                refusal = (await check(self._upstream, credentials, feed.range)).refusal
                may_mix_users = not feed.range.user
                if not refusal and may_mix_users:
                    member_knows_user = bool(await identify(self._upstream, credentials))
                    if member_knows_user:
                        refusal = "the member does not let different users share it"
        except EtcdError as error:
            refusal = str(error)
        if refusal:
            self._expel(feed, credentials, _not_resumed(refusal))

    def _expel(self, feed: Feed, credentials: Headers, error: EtcdError) -> None:
        """End the streams of the feed's clients that have these credentials."""
        for client in feed.clients:
            if client.credentials == credentials:
                self.sharing.close(client)
                client.sink.end(error)


def _not_resumed(reason: str) -> EtcdError:
    """Clients treat this as the loss of a member, and watch again with a valid token."""
    return Refused(Status.UNAVAILABLE, f"grpc-proxy: cannot resume a watch: {reason}")
