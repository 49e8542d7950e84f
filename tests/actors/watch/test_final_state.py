"""Random events: in the end every watch has received everything.

The hub runs as in a member.  Writes, requests and reads come between any two of its steps, and in
the pauses of `publish`.
"""

import random
from dataclasses import dataclass, field

import pytest
import trio
import trio.testing

from tests.actors.watch.member import PROGRESS, cancel
from tests.actors.watch.world import Client, header, new_store
from trioetcd.actors.kernel import Call
from trioetcd.actors.watch.actor import Requests, WatchHub, run_watch_hub
from trioetcd.actors.watch.watcher import ProgressSchedule
from trioetcd.process.trio_internals import repeatable
from trioetcd.wire.pb import etcdserverpb

KEYS = [b"a", b"b", b"c", b"d", b"e", b"f"]
INTERVAL = 100.0  # seconds between progress ticks
BURSTS, STEPS = 25, 8  # between two bursts of so many steps it is quiet

type Change = tuple[int, bytes]


@dataclass
class Watch:
    key: bytes
    end: bytes
    start: int  # 0: from its creation on
    is_canceled: bool = False
    got: list[Change] = field(default_factory=list)

    def wants(self, change: Change) -> bool:
        revision, key = change
        inside = self.key <= key < self.end if self.end else key == self.key
        return inside and revision >= self.start


class Reader(Client):
    """A client that notes what each of its watches was told, and checks what progress claims."""

    def __init__(self, hub: WatchHub, limit: int, history: list[Change]) -> None:
        super().__init__(limit)
        self.stream = hub.open(self, self)
        self.watches: list[Watch] = []  # by id
        self._created = 0
        self._hub = hub
        self._history = history

    def take_all(self) -> None:
        for response in self.read():
            self._take(response)
        if self.was_refused:
            self.was_refused = False
            self._hub.unblock(self.stream)

    def _take(self, response: etcdserverpb.WatchResponse) -> None:
        revision = response.header.revision
        if response.watch_id == -1:
            for watch in self.watches[: self._created]:
                self._check(watch, revision)
            return
        watch = self.watches[response.watch_id]
        if response.created:
            assert response.watch_id == self._created
            self._created += 1
            watch.start = watch.start or revision + 1
        elif response.canceled:
            watch.is_canceled = True
        elif response.events:
            watch.got += [(event.kv.mod_revision, event.kv.key) for event in response.events]
        else:
            self._check(watch, revision)

    def _check(self, watch: Watch, revision: int) -> None:
        """Progress to `revision` was told."""
        if not watch.is_canceled:
            wanted = [one for one in self._history if watch.wants(one) and one[0] <= revision]
            assert watch.got[: len(wanted)] == wanted

    def check_all(self) -> None:
        assert self._created == len(self.watches)
        for watch in self.watches:
            wanted = [one for one in self._history if watch.wants(one)]
            assert watch.got == (wanted[: len(watch.got)] if watch.is_canceled else wanted)


class Run:
    def __init__(self, seed: int, monkeypatch: pytest.MonkeyPatch) -> None:
        self.rng = rng = random.Random(seed)
        monkeypatch.setattr(
            "trioetcd.actors.mvcc.change_feed.LIMIT_BYTES", rng.choice([1500, 1 << 25])
        )
        monkeypatch.setattr("trioetcd.actors.watch.hub.BATCH_BYTES", rng.choice([50, 1 << 20]))
        monkeypatch.setattr("trioetcd.actors.watch.hub.MATCHED_PER_TURN", rng.choice([1, 1000]))
        monkeypatch.setattr("trioetcd.actors.watch.hub.OFFERS_PER_TURN", rng.choice([1, 3, 500]))
        monkeypatch.setattr(
            "trioetcd.actors.watch.catchup.CHANGES_PER_STEP", rng.choice([1, 3, 1000])
        )
        monkeypatch.setattr("trioetcd.actors.watch.catchup.STEPS_PER_ROUND", rng.choice([1, 8]))
        self.store = new_store()
        self.hub = WatchHub()
        self.history: list[Change] = []
        self.readers: list[Reader] = []

    async def main(self) -> None:
        async with trio.open_nursery() as nursery:
            ticks = ProgressSchedule(random.Random(1), INTERVAL)
            await nursery.start(run_watch_hub, self.hub, self.store, header, ticks)
            for _ in range(BURSTS):
                for _ in range(STEPS):
                    self.step()
                    for _ in range(self.rng.choice([0, 0, 0, 1, 2, 3, 5])):
                        await trio.lowlevel.checkpoint()
                if self.rng.random() < 0.2:
                    await trio.sleep(INTERVAL)
                await self.hear_everything()
            nursery.cancel_scope.cancel()

    def step(self) -> None:
        actions = {
            self.write: 30,
            self.ask: 15,
            self.read: 10,
            self.open: 3,
            self.replace: 1,
            self.close: 1,
        }
        self.rng.choices(list(actions), list(actions.values()))[0]()

    async def hear_everything(self) -> None:
        """Only a client that was too slow has to read, and say so, before it is sent the rest."""
        await trio.testing.wait_all_tasks_blocked()
        slow = [reader for reader in self.readers if reader.was_refused]
        for reader in self.readers:
            reader.take_all()
            if reader not in slow:
                reader.check_all()
        await trio.testing.wait_all_tasks_blocked()
        while any(reader.frames for reader in slow):
            for reader in slow:
                reader.take_all()
            await trio.testing.wait_all_tasks_blocked()
        for reader in slow:
            reader.check_all()

    def write(self) -> None:
        revision = self.store.revision + 1
        for key in sorted(self.rng.sample(KEYS, self.rng.randrange(1, len(KEYS)))):
            self.store.put(key, b"", 0)
            self.history.append((revision, key))
        self.store.end_revision()
        if self.store.change_feed.is_active:
            self.hub.revision_exists()

    def replace(self) -> None:
        """A leader's snapshot takes the store's place: watchers receive no events for that."""
        feed = self.store.change_feed
        wanted, feed.is_active = feed.is_active, False
        for _ in range(self.rng.randrange(1, 5)):
            self.write()
        feed.is_active = wanted
        self.store.restore()
        self.hub.store_replaced(self.store)

    def open(self) -> None:
        limit = self.rng.choice([1, 3, 1000])
        self.readers.append(Reader(self.hub, limit, self.history))

    def ask(self) -> None:
        if not self.readers:
            return self.open()
        reader = self.rng.choice(self.readers)
        kind = self.rng.random()
        if kind < 0.6:
            self._create(reader)
        elif kind < 0.9:
            self._send(Requests([(reader.stream, PROGRESS)]))
        elif reader.watches:
            self._send(Requests([(reader.stream, cancel(self.rng.randrange(len(reader.watches))))]))

    def _create(self, reader: Reader) -> None:
        past = max(1, self.store.revision - self.rng.randrange(20))
        start = self.rng.choice([0, 0, 0, past, self.store.revision + 3])
        watch = Watch(self.rng.choice(KEYS), self.rng.choice([b"", b"", b"z"]), start)
        reader.watches.append(watch)
        request = etcdserverpb.WatchCreateRequest(
            key=watch.key,
            range_end=watch.end,
            start_revision=start,
            progress_notify=self.rng.random() < 0.5,
        )
        self._send(Requests([(reader.stream, request)]))

    def _send(self, call: Call[None]) -> None:
        assert self.hub.inbox.try_send(call)

    def read(self) -> None:
        for reader in self.readers:
            if self.rng.random() < 0.5:
                reader.take_all()

    def close(self) -> None:
        if self.readers:
            reader = self.readers.pop(self.rng.randrange(len(self.readers)))
            self.hub.close(reader.stream)


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(40))
def test_in_the_end_every_watch_has_received_everything(seed, monkeypatch):
    run = Run(seed, monkeypatch)
    with repeatable(seed):
        trio.run(run.main, clock=trio.testing.MockClock(autojump_threshold=0))
