"""A store with a running watch actor, its clients and their requests."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio
import trio.testing

from tests.actors.watch.world import Client, World, header, shown
from trioetcd.actors.watch.actor import Requests, WatchHub, run_watch_hub
from trioetcd.actors.watch.hub import Request
from trioetcd.actors.watch.watcher import ProgressSchedule
from trioetcd.wire.pb import etcdserverpb

INTERVAL = 600.0
PROGRESS = etcdserverpb.WatchProgressRequest()


class Waiter(Client):
    """A client that waits for its responses, and tells the hub when it has read some."""

    def __init__(self, hub: WatchHub, limit: int = 1000) -> None:
        super().__init__(limit)
        self.stream = hub.open(self, self)
        self._hub = hub
        self._came = trio.Event()

    async def send(self, *requests: Request) -> None:
        await self._hub.inbox.send(Requests([(self.stream, one) for one in requests]))

    def push(self, frame: bytes, rest=()) -> None:
        self._came.set()
        super().push(frame, rest)

    def stop(self) -> None:
        super().stop()
        self._came.set()

    async def lines(self, count: int) -> list[str]:
        found: list[str] = []
        while len(found) < count and not self.stopped:
            if not self.frames:
                self._came = trio.Event()
                await self._came.wait()
            found += [shown(response) for response in self.read()]
            if self.was_refused:
                self.was_refused = False
                self._hub.unblock(self.stream)
        return found


class Member(World):
    """A store with a running hub."""

    def __init__(self) -> None:
        super().__init__()
        self.hub = WatchHub(inline_steps=True)

    @asynccontextmanager
    async def running(self) -> AsyncIterator[WatchHub]:
        async with trio.open_nursery() as nursery:
            await nursery.start(self.run)
            yield self.hub
            nursery.cancel_scope.cancel()

    async def run(self, *, task_status: trio.TaskStatus[WatchHub]) -> None:
        ticks = ProgressSchedule(random.Random(1), INTERVAL)
        await run_watch_hub(self.hub, self.store, header, ticks, task_status=task_status)

    def put(self, *pairs: tuple[bytes, bytes] | bytes) -> int:
        revision = super().put(*pairs)
        self.hub.revision_exists()
        return revision


def create(key: bytes, **fields: object) -> etcdserverpb.WatchCreateRequest:
    return etcdserverpb.WatchCreateRequest(key=key, **fields)


def cancel(watch_id: int) -> etcdserverpb.WatchCancelRequest:
    return etcdserverpb.WatchCancelRequest(watch_id=watch_id)
