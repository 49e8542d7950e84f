"""Typed settings that stay current: the keys of a cache as a dataclass or a pydantic model.

    async with client.settings("config/", Config) as config:
        print(config.current.timeout)

Operators edit the keys while programs run, and make mistakes.  A program must neither see half of
a change, nor crash because of a typo.

A `Cache` keeps a copy of the keys below the prefix, which a watch updates by whole revisions.
Then all keys are parsed into a new object, which replaces `current` in one assignment.  If a
transaction changes `config/host` and `config/port`, no object therefore has the new host with the
old port.  Parsing has a task of its own, which gets its turn when the cache has applied all batches
that have arrived.  So a burst of changes is parsed once.  But a script that puts thousands of keys
one by one would have all keys parsed for each put.  The task therefore has a budget.  Once that is
used up, the task pauses after each parse, and the more keys there are, the longer it pauses.

If the keys are invalid, as with `config/port` set to "eighty", the previous object stays, and
`error` says why.  A program that is only starting has no previous object.  It uses the `fallback`
if the caller gave one, and otherwise fails with InvalidSettings.
"""

from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager
from datetime import timedelta
from functools import partial
from math import inf
from typing import Self

import trio

from trioetcd.client.background.lasting import Stoppable
from trioetcd.client.background.work import BackgroundJob
from trioetcd.client.base import BaseClient
from trioetcd.client.errors import InvalidSettings, log, shown
from trioetcd.client.proxy_decorators import Arguments, takes
from trioetcd.client.recipes.cache import Cache, open_cache
from trioetcd.client.recipes.settings_parser import parse_settings, require_model
from trioetcd.client.values import Data, to_bytes
from trioetcd.wire.errors import PermissionDenied

PACE_SECONDS = 50e-6  # charged for parsing one key, which is several times what it takes
KEY_BYTES = 100  # of values count as one more key, because they may be JSON with many fields
MAX_PAUSE_SECONDS = 1.0
BUDGET_SECONDS = 2.0  # that may be charged in advance, so that a few changes are never delayed


class Settings[T](Stoppable):
    """The result of `Client.settings`, whose `current` object is replaced when the keys change.

    Invariant: `current` was parsed from the keys of a single revision, unless it is the fallback.
    """

    def __init__(self, cache: Cache, kind: type[T], inherited: T | None) -> None:
        """Parse the cache's keys as `kind`.

        If they are invalid, `inherited` stands in: the caller's fallback, or the settings of the
        parent process.  Without it, invalid keys raise InvalidSettings.
        """
        self._cache = cache
        self._kind = kind
        self._error: InvalidSettings | None = None
        self._warnings: list[str] = []  # about the present keys; each is logged once
        self._parsed_batches = cache._changed_batches
        self._cost = 0.0  # the seconds that are charged for the latest parse
        try:
            self._current = self._parse()
        except InvalidSettings as error:
            if inherited is None:
                raise
            log.warning("starting with fallback settings: %s", error)
            self._current, self._error = inherited, error
        cache._start_task(self._keep_updating)

    @property
    def current(self) -> T:
        """The latest valid settings, or the `fallback` if the keys have not been valid yet.

        Read this property only once if you need several fields that belong together.  It sends no
        request, and raises the same errors as reading a `Cache`.
        """
        self._cache._check()
        return self._current

    @property
    def error(self) -> InvalidSettings | None:
        """Why the keys in the store are invalid, or None if `current` reflects them."""
        self._cache._check()
        return self._error

    @property
    def staleness(self) -> float:
        """The seconds since contact with the cluster was lost.  See `Cache.staleness`."""
        return self._cache.staleness

    async def wait_revision(self, revision: int) -> None:
        """Wait until `current` or `error` reflects this revision.

        To see your own write in the settings, pass the revision that the write returned.

        Raises:
            trio.ClosedResourceError: the block has ended.
        """
        await self._cache.wait_revision(revision)
        self._update()

    def changes(self) -> AsyncIterator[T]:
        """Iterate over each new valid settings object, until the block ends.

        A slow reader skips intermediate objects, and gets only the latest.
        """
        return _Reader(self)

    @takes(Arguments.JOB)
    def on_change(
        self,
        function: Callable[[T], object] | Callable[[], object],
        *,
        with_current: bool = False,
        grace: float | timedelta = 0,
    ) -> BackgroundJob:
        """Call a function in the background with each new valid settings object.

            import dataclasses

            @dataclasses.dataclass(frozen=True)
            class Config:
                timeout: float = 30.0

            config = await client.settings("config/", Config).start()
            config.on_change(lambda new: print("the timeout is", new.timeout))

        The call returns at once.  Only `with_current` makes the function get the current object
        first.  Its calls come one at a time and in order, and a slow function skips to the latest
        object.  They end with the settings, or when you stop the job.  The function may leave out
        its parameter.

        Threads, exceptions, `grace` and forks are handled as by `Client.run_on_schedule`.

        Raises:
            trio.ClosedResourceError: the block has ended.
        """
        changes = _Reader(self, with_current)
        return self._cache._start_job(changes, function, grace)

    def _parse(self) -> T:
        prefix = self._cache.prefix
        values = {shown(key[len(prefix) :]): kv.value for key, kv in self._cache.items()}
        self._cost = PACE_SECONDS * (len(values) + sum(map(len, values.values())) / KEY_BYTES)
        warnings: list[str] = []
        parsed = parse_settings(self._kind, values, shown(prefix), warnings.append)
        for message in sorted({*warnings} - {*self._warnings}):
            log.warning("%s", message)
        self._warnings = warnings
        return parsed

    async def _keep_updating(self) -> None:
        paid_until = -inf
        while True:
            while self._parsed_batches == self._cache._changed_batches:
                await self._cache._moved.park()
            self._update()
            now = trio.current_time()
            paid_until = max(paid_until, now) + min(self._cost, MAX_PAUSE_SECONDS)
            if paid_until > now + BUDGET_SECONDS:
                await trio.sleep_until(paid_until - BUDGET_SECONDS)

    def _update(self) -> None:
        if self._parsed_batches == self._cache._changed_batches:
            return
        self._parsed_batches = self._cache._changed_batches
        self._cache._moved.unpark_all()  # readers that ran first have seen the old object
        try:
            parsed, self._error = self._parse(), None
        except InvalidSettings as error:
            if str(error) != str(self._error):
                log.warning("the last valid settings stay in use: %s", error)
            self._error = error
        else:
            self._current = parsed


class _Reader[T]:
    """The iterator of `changes`.  It has no queue, and compares `current` with its last result."""

    def __init__(self, settings: Settings[T], with_current: bool = False) -> None:
        self._settings = settings
        self._seen: object = None if with_current else settings.current

    def __aiter__(self) -> Self:
        return self

    async def __anext__(self) -> T:
        await trio.lowlevel.checkpoint_if_cancelled()
        settings, cache = self._settings, self._settings._cache
        # Keys that are written again with the same values are no change.  `is` comes first, because
        # an object with a NaN may not equal itself.
        while settings._current is self._seen or settings._current == self._seen:
            if cache._is_closed:
                raise StopAsyncIteration
            cache._lifetime.require_own_process()
            await cache._moved.park()  # until the cache's next update
        self._seen = settings._current
        return settings._current


@asynccontextmanager
async def open_settings[T](
    client: BaseClient,
    prefix: Data,
    kind: type[T],
    parent: Settings[T] | None = None,
    *,
    wait: float | timedelta = 0,
    fallback: T | None = None,
) -> AsyncIterator[Settings[T]]:
    """Open the settings below `prefix`, waiting up to `wait` seconds for an unreachable cluster.

    A watch does not survive a fork, so a child process, such as a worker of gunicorn, opens its
    settings again with the old object as `parent`.  It begins with the parent's keys and last valid
    settings, and so it can start even while the keys are invalid.
    """
    require_model(kind)
    if fallback is not None and not isinstance(fallback, kind):
        raise TypeError(f"`fallback` must be an instance of {kind.__name__}")
    cache_of = partial(open_cache, client, wait=wait)
    old_cache = None if parent is None else parent._cache
    start = to_bytes(prefix) if old_cache is None else old_cache.prefix
    async with AsyncExitStack() as stack:
        try:
            cache = await stack.enter_async_context(cache_of(start, old_cache))
        except PermissionDenied:
            if not start[-1:].isalnum():
                raise
            # People write `app` when they mean `app/`.  But the prefix `app` also covers `apple`,
            # so a role that may read only `app/` is refused.
            cache = await stack.enter_async_context(cache_of(start + b"/"))
        yield Settings(cache, kind, fallback if parent is None else parent._current)
