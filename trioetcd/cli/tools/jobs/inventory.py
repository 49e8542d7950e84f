"""Reads and steers the queues and schedules of a namespace, for the commands and the web page."""

import re
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress

from trioetcd.cli.ctl.batches import run_parallel
from trioetcd.cli.ctl.command import Invocation
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.long_work import Work, long_work
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.pflag import Flag
from trioetcd.cli.tools.jobs.letter_owners import QueueName, likelier_owner, possible_owners
from trioetcd.client import (
    Client,
    DeadLetter,
    PriorityQueue,
    Queue,
    QueueStatus,
    ScheduleControl,
    ScheduleStatus,
)
from trioetcd.client.errors import shown
from trioetcd.client.recipes.queue.protocol.keys import QueueKeys
from trioetcd.wire.errors import PermissionDenied
from trioetcd.wire.go import go_quote

NAMESPACE = {"namespace": Flag("", "prefix that the application passes to `client.namespace`")}
PARALLEL_READS = 8
PAGE_LETTERS = 32  # in one response; each may have more than a megabyte
_ESCAPE = re.compile(rb"\\x([89a-f][0-9a-f])")

type ScheduleAction = Callable[[ScheduleControl], Awaitable[None]]


class ListingDenied(CommandFailed):
    """The user may not read the keys by which queues or schedules are found."""


class NoSuchSchedule(CommandFailed):
    def __init__(self, name: bytes) -> None:
        super().__init__(f"there is no schedule named {go_quote(name)} in this namespace")


class Inventory:
    """The queues and schedules of one namespace."""

    def __init__(self, session: Session, client: Client, namespace: bytes) -> None:
        self.namespace = namespace
        self._session = session
        self._whole_store = client
        self._client = client.namespace(namespace)

    async def queues(self) -> dict[bytes, QueueStatus]:
        """The queues that are in use, except those that the user may not read."""
        async with self._listing("queues", b"__"):
            listed = await self._client.queues()
        found: dict[bytes, QueueStatus] = {}

        async def read(text: str) -> None:
            names = _names_shown_as(text)
            for name in names:
                with suppress(PermissionDenied):
                    if len(names) > 1 and not await self._has_queue_keys(name):
                        continue
                    status = await self.queue_status(name)
                    has_items = status.waiting or status.running or status.delayed
                    if has_items or not await self.other_owners(name):
                        found[name] = status

        await run_parallel(PARALLEL_READS, listed, read)
        return dict(sorted(found.items()))

    async def _has_queue_keys(self, name: bytes) -> bool:
        keys, count = QueueKeys(name, has_priorities=False), self._client.count_prefix
        with self._session.limit():
            return bool(await count(keys.claims) or await count(keys.private))

    async def queue_status(self, name: bytes) -> QueueStatus:
        async with long_work(
            self._session, f"counting the items of {go_quote(name)}", work=Work.READ
        ):
            return await self._client.queue(name).status()

    async def owners(self, name: bytes) -> list[QueueName]:
        """The queues that may own the dead letters which this queue shows."""
        queue = QueueName(self.namespace, name)
        return await possible_owners(self._session, self._whole_store, queue)

    async def other_owners(self, name: bytes) -> list[QueueName]:
        """Like `owners`, but empty unless their workers show that the letters are theirs."""
        owners = await self.owners(name)
        return [] if (self.namespace, name) in owners else owners

    async def likelier_owner(self, name: bytes) -> QueueName | None:
        """The queue that probably owns the letters, if this name may come from a wrong guess."""
        queue = QueueName(self.namespace, name)
        return await likelier_owner(self._session, self._whole_store, queue)

    async def queue(self, name: bytes) -> Queue | PriorityQueue:
        """The queue as the kind that its producers use, so that `requeue` keeps priorities."""
        status = await self.queue_status(name)
        return (self._client.priority_queue if status.has_priorities else self._client.queue)(name)

    async def put(self, name: bytes, value: bytes, priority: int | None) -> None:
        """Workers of a priority queue give an item without a priority that of 0."""
        with self._session.limit():
            if priority is None:
                await self._client.queue(name).put(value)
            else:
                await self._client.priority_queue(name).put(value, priority)

    async def dead_letters(
        self, name: bytes, count: int, after: str = ""
    ) -> AsyncIterator[DeadLetter]:
        """Yield up to `count` letters, beginning after the letter with this id."""
        queue = self._client.queue(name)
        while count > 0:
            with self._session.limit():
                page = await queue.dead_letters(limit=min(count, PAGE_LETTERS), after=after or None)
            if not page:
                return
            for letter in page:
                yield letter
            count, after = count - len(page), page[-1].id

    async def schedules(self) -> dict[bytes, ScheduleStatus]:
        found: dict[bytes, ScheduleStatus] = {}
        async with self._listing("schedules", b"__directory/schedules/"):
            for listed in await self._client.schedules():
                names = _names_shown_as(listed.name)
                for name in names:
                    control = self._client.schedule_control(name)
                    with suppress(PermissionDenied):
                        if status := listed if len(names) == 1 else await control.status():
                            found[name] = status
        return found

    async def schedule_status(self, name: bytes) -> ScheduleStatus:
        """Raises NoSuchSchedule."""
        with self._session.limit():
            status = await self._client.schedule_control(name).status()
        if status is None:
            raise NoSuchSchedule(name)
        return status

    async def steer(self, name: bytes, action: ScheduleAction) -> None:
        """Raises NoSuchSchedule."""
        try:
            with self._session.limit():
                await action(self._client.schedule_control(name))
        except LookupError as error:
            raise NoSuchSchedule(name) from error

    @asynccontextmanager
    async def _listing(self, what: str, prefix: bytes) -> AsyncIterator[None]:
        try:
            async with long_work(self._session, f"listing the {what}", work=Work.READ):
                yield
        except PermissionDenied as error:
            raise ListingDenied(
                f"permission denied: to list {what}, the user must be able to read the prefix "
                f"{go_quote(self.namespace + prefix)}. Grant that, or give their names"
            ) from error


def _names_shown_as(text: str) -> list[bytes]:
    r"""The library lists names as text, in which `\xff` is either one byte or four characters."""
    literal = encoded(text)
    unescaped = _ESCAPE.sub(lambda found: bytes([int(found[1], 16)]), literal)
    return [name for name in dict.fromkeys([literal, unescaped]) if shown(name) == text]


async def inventory_of(invocation: Invocation) -> Inventory:
    """The inventory of the namespace that --namespace selects."""
    session, namespace = invocation.session, encoded(invocation.parsed.text("namespace"))
    return Inventory(session, await session.client(), namespace)
