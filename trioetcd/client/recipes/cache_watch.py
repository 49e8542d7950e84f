"""The watch of a cache: each of its streams begins with a listing.

A watch that resumes at a revision cannot know whether the store still has the same history: it may
have been restored or founded again, with the same ids.  The listing follows the confirmation of
the stream, so a store that is replaced at any later moment breaks that stream.

The watch also measures for how long the cache has been out of touch.  A quiet stream may be dead,
so after some silence the watch sends *progress requests*, to which the member responds with its
revision.  If they get no response, the stream is replaced.  The staleness then counts from the last
sign of life until the next listing.  A member in this process needs no such requests.
"""

from itertools import repeat
from weakref import WeakSet

import trio

from trioetcd.client.errors import shown
from trioetcd.client.recipes.first_contact import wait_for_cluster
from trioetcd.client.transport.endpoints import Endpoints
from trioetcd.client.watch import ALL_WATCHES, Watch, Watching, WatchRange
from trioetcd.process import forks
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.pb import etcdserverpb

# Of silence: before a progress request, before a second one, and before the stream is given up.
SILENCE_SECONDS = 5.0, 2.5, 2.5


class CacheWatch(Watch):
    """A watch that never resumes, and knows for how long it has been out of touch."""

    def __init__(
        self, endpoints: Endpoints, start: bytes, end: bytes, inherited_staleness: float | None
    ) -> None:
        """With `inherited_staleness` the cache has contents, and the watch waits for a server."""
        wanted = WatchRange(start, end, progress=True, relist=True)
        super().__init__(endpoints, wanted, is_patient=inherited_staleness is not None)
        self._now = trio.lowlevel.current_clock().current_time  # also works in a forked child
        # None while the watch is in touch.
        self._stale_since: float | None = self._now() - (inherited_staleness or 0.0)
        # The time of this stream's last message.  None until a progress request has got a response.
        self._heard_at: float | None = None
        self._is_remote = isinstance(endpoints.channels[0], Channel)
        _all.add(self)

    def staleness(self) -> float:
        """Seconds since a server with a leader was last known to serve this watch."""
        return 0.0 if self._stale_since is None else self._now() - self._stale_since

    async def start(self, wait: float) -> None:
        """List the keys.  Keep trying for `wait` seconds, or as long as any call does if it is 0.

        Raises:
            EtcdError: the watch is not allowed, or no server has responded in time.
        """
        if not wait:
            await self.__aenter__()
            return
        purpose = f"read {shown(self._wanted.key)!r}"
        await wait_for_cluster(
            self._endpoints, self.__aenter__, wait, purpose, lambda: self._connect_error
        )

    async def _connect(self) -> None:
        """Have the watch confirmed, and then list.  `Watch._connect` would list first."""
        was_patient = self._is_patient
        await Watching._connect(self)
        # A confirmation makes a watch *patient*, so that it waits through any outage.  That must
        # wait for the listing: a member that has just lost its quorum confirms, and cannot list.
        self._is_patient = was_patient
        try:
            await self._list()
        except BaseException:
            self._drop()
            raise
        self._is_patient, self._stale_since = True, None
        if self._is_remote and self._stream is not None:
            self._send_for_progress(self._stream)

    async def _message(self, stream: ClientStreamingCall) -> bytes | None:
        """The next message; None if the member has stopped answering progress requests.

        The endpoint's probes are not enough: a reverse proxy can give them to another member.
        """
        if not self._is_remote:
            return await stream.receive()
        # Silence proves nothing before the first response: some releases of etcd ignore these
        # requests until the store has changed.
        waits = repeat(SILENCE_SECONDS[0]) if self._heard_at is None else SILENCE_SECONDS
        while True:
            was_congested = False  # on a slow network, messages wait behind other transfers
            for seconds in waits:
                with trio.move_on_after(seconds):
                    return await stream.receive()
                was_congested |= stream.is_congested
                self._send_for_progress(stream)
            if not was_congested:
                return None

    def _handle(self, answer: etcdserverpb.WatchResponse) -> None:
        if self._heard_at is not None or answer.watch_id == ALL_WATCHES:
            self._heard_at = self._now()
        super()._handle(answer)

    def _drop(self) -> None:
        """End the stream, and forget its revision, so that the next stream does not resume."""
        if self._heard_at is not None:
            self._lose_touch(self._now() - self._heard_at)
        self._lose_touch(0.0 if self._stream is None else self._stream.silence)
        self.next_revision, self._heard_at = 0, None
        super()._drop()

    def _lose_touch(self, seconds_ago: float) -> None:
        """Only the first call after a listing counts."""
        if self._stale_since is None:
            self._stale_since = self._now() - seconds_ago


_all = WeakSet[CacheWatch]()


def _after_fork() -> None:
    for watch in _all:
        watch._lose_touch(0.0)


forks.after_fork(_after_fork)
