"""The base classes of the objects that the blocking client returns.

A lease or a queue of the Trio client may be used only on Trio's thread.  The program therefore gets
a proxy, which keeps that object (its *target*) and the `Portal` through which other threads run
code in Trio.  The classes here have none of the target's methods: `wrapping.py` adds those in a
subclass for each class of the Trio client.
"""

import time
from collections.abc import Callable
from datetime import timedelta
from functools import partial
from math import inf
from typing import Any

from trioetcd.blocking.jobs import JobCall
from trioetcd.blocking.signatures import blocking_doc
from trioetcd.client.background.work import BackgroundJob, waiting_seconds
from trioetcd.client.bridge import limits, proxies
from trioetcd.client.bridge.thread import STOP_POLL_SECONDS, Portal
from trioetcd.client.errors import LeaseLost
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.lock import Hold
from trioetcd.wire.support.portability.os_processes import steady_seconds


class Proxy(proxies.Proxy):
    """Stands in for `target`, an object of the Trio client that `portal` leads to."""

    # `wrapping.blocking`, which makes the proxies for this one's attributes and items.
    _wrap_value: Callable[[Portal, Any], Any]

    def __init__(self, portal: Portal, target: Any) -> None:
        self._portal = portal
        self._target = target

    def _wrap(self, value: Any) -> Any:
        return self._wrap_value(self._portal, value)

    def _property(self, name: str) -> Any:
        """Read the property on Trio's thread, since some properties use Trio's clock."""
        return self._portal.run(as_async(partial(getattr, self._target, name)))

    def __repr__(self) -> str:
        return f"<blocking {self._target!r}>"


class Leased(Proxy):
    """The proxy of a lease, or of something that ends with its lease, such as a lock or a job.

    Trio cancels code whose lease is lost.  Blocking code cannot be cancelled, so it asks `is_lost`.
    """

    _job_call: JobCall | None = None  # if this is the argument of a job's function

    @property
    def is_lost(self) -> bool:
        """Whether the lease has expired or may expire soon: stop the work that depends on it."""
        calls = (one for one in (self._job_call, *limits.entered()) if isinstance(one, JobCall))
        is_interrupted = any(call.report_interruption() for call in calls)
        is_lost = getattr(self._target, "is_lost", False) or self._lease.is_lost
        return is_interrupted or is_lost or self._portal.loop.has_ended

    def _property(self, name: str) -> Any:
        """Read the property on the calling thread, since none of these needs Trio."""
        return self._attribute(name)

    @property
    def _lease(self) -> Lease:
        lease: Lease = getattr(self._target, "lease", self._target)
        return lease


class Held(Leased):
    """The proxy of a `Hold` or a `Partition`."""

    def wait_lost(self, timeout: float | timedelta = inf) -> bool:
        try:
            self._portal.run(partial(self._target.wait_lost, timeout))
        except LeaseLost, RuntimeError:  # how a lost block and a closed client end each call
            if not self.is_lost:
                raise
        return self.is_lost

    wait_lost.__doc__ = Hold.wait_lost.__doc__


class Background(Proxy):
    """The proxy of a `BackgroundJob`.  It makes no calls, because a job can outlast `close`."""

    def _property(self, name: str) -> Any:
        return self._attribute(name)

    def wait(self, timeout: float | timedelta = inf) -> bool:
        deadline = steady_seconds() + waiting_seconds(timeout)
        while not self._target._work.has_ended:
            limits.check(limits.entered())
            if (remaining := deadline - steady_seconds()) <= 0:
                return False
            time.sleep(min(remaining, STOP_POLL_SECONDS))
        return True

    wait.__doc__ = blocking_doc(BackgroundJob.wait.__doc__)


def as_async(function: Callable[..., Any], *arguments: Any, **named: Any) -> Callable[[], Any]:
    """Wrap a call of a plain function for `Portal.run`, which takes only async functions."""

    async def run() -> Any:
        return function(*arguments, **named)

    return run
