"""Changes and requests during a pause of `publish` are neither lost nor sent twice."""

from collections.abc import Callable

import pytest
import trio
import trio.testing

from tests.actors.watch.member import PROGRESS, Member, Waiter, cancel, create
from tests.actors.watch.world import World, shown
from trioetcd.actors.watch.actor import Requests
from trioetcd.actors.watch.hub import WatchSet

PAUSES = 8  # of one `publish` in `Pausing`: four groups of changes, then four keys' watchers


class Pausing:
    """Makes `publish` pause often, and has something happen at one of its pauses."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch) -> None:
        monkeypatch.setattr("trioetcd.actors.watch.hub.MATCHED_PER_TURN", 1)
        monkeypatch.setattr("trioetcd.actors.watch.hub.OFFERS_PER_TURN", 1)
        self.pauses = 0
        self._events: dict[int, Callable[[], object]] = {}
        publish = WatchSet.publish

        def published(watches: WatchSet):
            for _ in publish(watches):
                self.pauses += 1
                if self.pauses in self._events:
                    self._events.pop(self.pauses)()
                yield

        monkeypatch.setattr(WatchSet, "publish", published)

    def at(self, pause: int, event: Callable[[], object]) -> None:
        """Counted from now; pauses start at 1."""
        self._events[self.pauses + pause] = event

    @property
    def all_came(self) -> bool:
        return not self._events


@pytest.fixture
def member() -> Member:
    return Member()


@pytest.fixture
def pausing(monkeypatch) -> Pausing:
    return Pausing(monkeypatch)


KEYS = [b"a", b"b", b"c", b"d", b"e"]


async def watching(hub, client: Waiter, *keys: bytes) -> None:
    for key in keys:
        await client.send(create(key))
    assert len(await client.lines(len(keys))) == len(keys)


async def quiet(client: Waiter) -> list[str]:
    """What the client has been sent when nothing happens any more."""
    await trio.testing.wait_all_tasks_blocked()
    return [shown(response) for response in client.read()]


def put_together(member: Member) -> None:
    member.put_together(KEYS)
    member.hub.revision_exists()


@pytest.mark.parametrize("pause", range(1, PAUSES + 1))
async def test_a_change_during_a_pause_is_sent_though_no_other_follows(
    pause, member, pausing, autojump_clock
):
    async with member.running() as hub:
        client = Waiter(hub)
        await watching(hub, client, *KEYS)
        pausing.at(pause, lambda: member.put(b"a"))
        put_together(member)
        lines = await quiet(client)
        assert pausing.all_came
        assert [line for line in lines if "#0" in line] == ["2 #0 +a=v@2", "3 #0 +a=v@3"]
        assert len(lines) == len(KEYS) + 1


@pytest.mark.parametrize("pause", range(1, PAUSES + 1))
async def test_changes_during_consecutive_pauses_are_sent(pause, member, pausing, autojump_clock):
    async with member.running() as hub:
        client = Waiter(hub)
        await watching(hub, client, *KEYS)
        pausing.at(pause, lambda: put_together(member))
        pausing.at(PAUSES + pause, lambda: put_together(member))
        put_together(member)
        lines = await quiet(client)
        assert pausing.all_came
        for number, key in enumerate(KEYS):
            own = [line for line in lines if f"#{number}" in line]
            told = [word for line in own for word in line.split() if "@" in word]
            assert told == [f"+{key.decode()}=v@{revision}" for revision in (2, 3, 4)]


@pytest.mark.parametrize("pause", range(1, PAUSES + 1))
async def test_a_watch_created_during_a_pause_receives_later_changes_once(
    pause, member, pausing, autojump_clock
):
    async with member.running() as hub:
        old, new = Waiter(hub), Waiter(hub)
        await watching(hub, old, *KEYS)

        def make() -> None:
            member.put(b"a")
            assert hub.inbox.try_send(Requests([(new.stream, create(b"a"))]))
            assert hub.inbox.try_send(Requests([(new.stream, create(b"a", start_revision=2))]))
            assert hub.inbox.try_send(Requests([(new.stream, PROGRESS)]))
            member.put(b"a")

        pausing.at(pause, make)
        put_together(member)
        lines = await quiet(new)
        member.put(b"a")
        lines += await quiet(new)
        assert [line for line in lines if "#1" in line] == [
            "4 #1 created",
            "4 #1 +a=v@2 +a=v@3 +a=v@4",
            "5 #1 +a=v@5",
        ]
        assert [line for line in lines if "#0" in line] == ["4 #0 created", "5 #0 +a=v@5"]


@pytest.mark.parametrize("pause", range(1, PAUSES + 1))
async def test_progress_requested_during_a_pause_follows_earlier_changes(
    pause, member, pausing, autojump_clock
):
    async with member.running() as hub:
        client = Waiter(hub)
        await watching(hub, client, *KEYS)

        def ask() -> None:
            member.put(b"b")
            assert hub.inbox.try_send(Requests([(client.stream, PROGRESS)]))

        pausing.at(pause, ask)
        put_together(member)
        lines = await quiet(client)
        assert lines[-2:] == ["3 #1 +b=v@3", "3 #-1"]
        assert len(lines) == len(KEYS) + 2


async def test_a_watch_from_now_on_does_not_block_progress_while_changes_wait():
    world = World()
    stream = world.client()
    world.watch(stream, b"a")
    world.put(b"a")
    world.watch(stream, b"a")  # the change is there, and not published yet
    world.watches.progress(stream)
    assert world.lines(stream) == ["1 #0 created", "2 #1 created", "1 #-1", "2 #0 +a=v@2"]


@pytest.mark.parametrize("pause", range(1, PAUSES + 1))
async def test_a_client_that_reads_during_a_pause_is_sent_the_rest(
    pause, member, pausing, autojump_clock
):
    async with member.running() as hub:
        slow, quick = Waiter(hub, limit=1), Waiter(hub)
        await watching(hub, slow, b"a")
        await watching(hub, quick, *KEYS)
        member.put(b"a", b"a")
        await trio.testing.wait_all_tasks_blocked()
        assert slow.was_refused or len(slow.frames) == 1
        member.put(b"a")
        await trio.testing.wait_all_tasks_blocked()
        assert slow.was_refused
        got: list[str] = []

        def read() -> None:
            got.extend(shown(response) for response in slow.read())
            slow.was_refused = False
            hub.unblock(slow.stream)

        pausing.at(pause, read)
        put_together(member)
        while lines := await quiet(slow):
            got += lines
            if slow.was_refused:
                slow.was_refused = False
                hub.unblock(slow.stream)
        assert pausing.all_came
        told = [word for line in got for word in line.split() if "@" in word]
        assert told == [f"+a=v@{revision}" for revision in (2, 3, 4, 5)]


@pytest.mark.parametrize("pause", range(1, PAUSES + 1))
async def test_a_store_replaced_during_a_pause_is_read_from_where_watches_are(
    pause, member, pausing, autojump_clock
):
    async with member.running() as hub:
        client = Waiter(hub)
        await watching(hub, client, *KEYS)
        newer = World()
        newer.put_together(KEYS)
        newer.put(b"b", b"a")

        def replace() -> None:
            member.store = newer.store
            hub.store_replaced(newer.store)

        pausing.at(pause, replace)
        put_together(member)
        lines = await quiet(client)
        member.put(b"a")
        lines += await quiet(client)
        told = [word for line in lines for word in line.split() if "@" in word]
        assert [word for word in told if word.startswith("+a")] == [
            "+a=v@2",
            "+a=v@4",
            "+a=v@5",
        ]
        assert [word for word in told if word.startswith("+b")] == ["+b=v@2", "+b=v@3"]
        assert len(told) == len(KEYS) + 3


@pytest.mark.parametrize("pause", range(1, PAUSES + 1))
async def test_a_stream_closed_during_a_pause_leaves_nothing_behind(
    pause, member, pausing, autojump_clock
):
    async with member.running() as hub:
        gone, other = Waiter(hub), Waiter(hub)
        await watching(hub, gone, *KEYS)
        await watching(hub, other, b"a")

        def close() -> None:
            assert hub.inbox.try_send(Requests([(gone.stream, create(b"z"))]))
            assert hub.inbox.try_send(Requests([(gone.stream, cancel(0))]))
            hub.close(gone.stream)

        pausing.at(pause, close)
        put_together(member)
        assert await quiet(other) == ["2 #0 +a=v@2"]
        assert hub.watches is not None
        assert hub.watches.watchers == 1
        assert list(hub.watches.streams.values()) == [other.stream]


async def test_a_hub_that_stops_during_a_pause_ends_streams_of_waiting_requests(
    member, pausing, autojump_clock
):
    async with trio.open_nursery() as nursery:
        hub = await nursery.start(member.run)
        old, new = Waiter(hub), Waiter(hub)
        await watching(hub, old, *KEYS)
        put_together(member)
        assert hub.inbox.try_send(Requests([(new.stream, create(b"a"))]))
        pausing.at(1, nursery.cancel_scope.cancel)
    assert pausing.all_came
    assert old.stopped
    assert new.stopped
