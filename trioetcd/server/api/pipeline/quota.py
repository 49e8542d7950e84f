"""The quota of the backend's size, and its NOSPACE alarm.

Checked before a request is proposed, so that a request that would not fit is refused.
Source: etcd server/etcdserver/quota.go, server/storage/quota.go.
"""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress

from trioetcd.actors.kernel import ActorStopped, Reply
from trioetcd.actors.mvcc.checks import DEFAULT_BYTES
from trioetcd.wire.errors import NoSpace
from trioetcd.wire.support.timing import Histogram

ENGINE_BYTES = 9 * 4096  # size of an empty LMDB file beyond that of an empty bbolt file


class Quota:
    """Counts down from the free space at the last check of the backend's size.

    ENGINE_BYTES are not counted, so that a quota of a few pages works as in etcd.
    """

    def __init__(
        self,
        limit_bytes: int,
        size: Callable[[], int],
        puts: Callable[[], int],
        raise_alarm: Callable[[Reply[None]], None],
    ) -> None:
        """`limit_bytes` 0: etcd's default; negative: none.

        `size` returns the backend's current size, and `puts` the number of applied puts.
        `raise_alarm` returns at once, and replies when the alarm is raised or could not be.
        """
        self.limit_bytes = DEFAULT_BYTES if limit_bytes == 0 else limit_bytes
        self._size = size
        self._puts = puts
        self._puts_seen = 0
        self._raise_alarm = raise_alarm
        self._left = 0
        self.refresh()

    def refresh(self) -> None:
        """Check the backend's size again."""
        taken = max(self._size() - ENGINE_BYTES, 0)
        self._left = (1 << 62) if self.limit_bytes < 0 else self.limit_bytes - taken

    def committed(self) -> None:
        """After a commit: writes through members with a higher quota may exceed this one's."""
        self.refresh()
        puts = self._puts()
        if self._left <= 0 and puts != self._puts_seen:
            self._raise_alarm(Reply())
        self._puts_seen = puts

    def take(self, cost: int) -> None:
        """Reserve space for a request that is about to be proposed.

        Raises:
            NoSpace: answer the client once the alarm is raised, by `when_alarmed`.
        """
        if cost >= self._left:
            self.refresh()
            if cost >= self._left:
                raise NoSpace
        self._left -= cost

    def when_alarmed(self, refuse: Callable[[], None]) -> None:
        """Raise the alarm, then call `refuse`: a client that is refused must find the alarm."""
        self._raise_alarm(Reply(lambda _: refuse(), lambda _: refuse()))

    async def take_or_alarm(self, cost: int) -> None:
        """`take` for a call that may wait: raises the alarm, and then NoSpace."""
        try:
            self.take(cost)
        except NoSpace:
            alarmed: Reply[None] = Reply()
            self._raise_alarm(alarmed)
            with suppress(ActorStopped):
                await alarmed.wait()
            raise


class CommitTimes(Histogram):
    """Commit times that also make the quota check the backend's size after each commit."""

    def __init__(self, quota: Quota) -> None:
        super().__init__()
        self._quota = quota

    def note(self, seconds: float, times: int = 1) -> None:
        super().note(seconds, times)
        self._quota.committed()
