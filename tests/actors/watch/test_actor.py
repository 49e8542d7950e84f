"""The hub's actor: requests and changes are handled in the right order, until it stops."""

import pytest
import trio
import trio.testing

from tests.actors.watch.member import INTERVAL, PROGRESS, Member, Waiter, cancel, create
from tests.actors.watch.world import World, shown
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.watch import actor
from trioetcd.actors.watch.hub import OFFERS_PER_TURN
from trioetcd.actors.watch.watcher import Stream


@pytest.fixture
def member() -> Member:
    return Member()


async def test_an_idle_hub_sends_a_change_in_the_step_that_reports_it(member, autojump_clock):
    async with member.running() as hub:
        client = Waiter(hub)
        await client.send(create(b"a"))
        await client.lines(1)
        await trio.testing.wait_all_tasks_blocked()
        member.put((b"a", b"1"))
        assert [shown(response) for response in client.read()] == ["2 #0 +a=1@2"]


@pytest.mark.slow
async def test_what_one_step_cannot_send_is_left_to_the_hub_in_order(member, autojump_clock):
    keys = [b"%04d" % number for number in range(2 * OFFERS_PER_TURN)]
    async with member.running() as hub:
        client = Waiter(hub)
        for key in keys:
            await client.send(create(key))
        await client.lines(len(keys))
        await trio.testing.wait_all_tasks_blocked()
        member.put(*[(key, b"1") for key in keys])
        assert len(client.read()) == OFFERS_PER_TURN
        member.put((keys[0], b"2"))
        rest = await client.lines(OFFERS_PER_TURN + 1)
        assert rest[-2:] == ["1001 #999 +0999=1@1001", "1002 #0 +0000=2@1002"]


async def test_a_failure_in_another_tasks_step_ends_the_hub(member, autojump_clock, monkeypatch):
    async def put() -> None:
        async with member.running() as hub:
            await trio.testing.wait_all_tasks_blocked()
            with monkeypatch.context() as patch:
                patch.setattr(hub.watches, "publish", lambda: 1 / 0)
                member.put((b"a", b"1"))
            await trio.sleep(1)

    with pytest.RaisesGroup(ZeroDivisionError):
        await put()


async def test_changes_reach_a_watch_as_they_happen(member, autojump_clock):
    async with member.running() as hub:
        client = Waiter(hub)
        await client.send(create(b"a"))
        assert await client.lines(1) == ["1 #0 created"]
        for number in range(3):
            member.put((b"a", b"%d" % number))
            assert await client.lines(1) == [f"{number + 2} #0 +a={number}@{number + 2}"]


async def test_requests_are_answered_in_their_order(member, autojump_clock):
    async with member.running() as hub:
        client = Waiter(hub)
        await client.send(create(b"a"))
        await client.send("no")
        await client.send(PROGRESS)
        await client.send(cancel(0))
        await client.send(create(b"b", watch_id=7))
        assert await client.lines(5) == [
            "1 #0 created",
            "1 #-1 created canceled no",
            "1 #-1",
            "1 #0 canceled",
            "1 #7 created",
        ]


async def test_more_requests_than_the_inbox_holds_are_all_answered(member, autojump_clock):
    async with member.running() as hub:
        client = Waiter(hub)
        count = 3 * actor.INBOX_CALLS
        for _ in range(count):
            await client.send(create(b"a"))
        assert await client.lines(count) == [f"1 #{number} created" for number in range(count)]


async def test_changes_are_sent_between_the_slices_of_many_requests(member, autojump_clock):
    async with member.running() as hub:
        early, late = Waiter(hub), Waiter(hub)
        await early.send(create(b"a"))
        await early.lines(1)
        await early.send(*[create(b"b")] * actor.REQUESTS_PER_TURN)
        await late.send(create(b"a"))
        first_push = early.push

        def put_during_the_first_slice(frame: bytes, rest=()) -> None:
            early.push = first_push
            member.put(b"a")

        early.push = put_during_the_first_slice
        seen = []
        late.push = lambda frame: seen.append(shown(early.read()[-1]))
        await trio.testing.wait_all_tasks_blocked()
        assert seen == ["2 #0 +a=v@2"]


async def test_a_slow_receiver_delays_no_other_and_catches_up(member, autojump_clock):
    async with member.running() as hub:
        slow, quick = Waiter(hub, limit=2), Waiter(hub)
        for client in (slow, quick):
            await client.send(create(b"a"))
        assert await quick.lines(1)
        for _ in range(100):
            member.put(b"a")
            assert len(await quick.lines(1)) == 1
        assert len(slow.frames) == 2
        got: list[str] = []
        while not any("@101" in line for line in got):
            got += await slow.lines(1)
        revisions = [
            int(word.split("@")[1]) for line in got for word in line.split() if "@" in word
        ]
        assert revisions == list(range(2, 102))


async def test_history_is_read_while_changes_continue(member, autojump_clock):
    member.put(*[b"a"] * 500)
    async with member.running() as hub:
        client = Waiter(hub)
        await client.send(create(b"a", start_revision=1))

        async def write() -> None:
            for _ in range(100):
                member.put(b"a")
                await trio.lowlevel.checkpoint()

        revisions: list[int] = []
        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            while not revisions or revisions[-1] < 601:
                for line in await client.lines(1):
                    revisions += [int(word.split("@")[1]) for word in line.split() if "@" in word]
        assert revisions == list(range(2, 602))


async def test_a_quiet_watch_receives_progress_every_interval(member, autojump_clock):
    async with member.running() as hub:
        client = Waiter(hub)
        await client.send(create(b"a", progress_notify=True))
        assert await client.lines(3) == ["1 #0 created", "1 #0", "1 #0"]
        assert 2 * INTERVAL <= trio.current_time() <= 2.2 * INTERVAL


async def test_a_closed_stream_receives_no_answers_to_waiting_requests(member, autojump_clock):
    async with member.running() as hub:
        first, second = Waiter(hub), Waiter(hub)
        hub.close(first.stream)
        await second.send(create(b"a"))  # comes after the notice that …
        hub.close(second.stream)  # … tells of this one too
        await trio.testing.wait_all_tasks_blocked()
        member.put(b"a")
        await trio.testing.wait_all_tasks_blocked()
        assert second.frames == []
        assert hub.watches is not None
        assert hub.watches.streams == {}
        assert hub.watches.watchers == 0


async def test_a_hub_that_stops_ends_every_stream(member, autojump_clock):
    async with member.running() as hub:
        watching, asking, idle = Waiter(hub), Waiter(hub), Waiter(hub)
        await watching.send(create(b"a"))
        await watching.lines(1)
        await asking.send(create(b"a"))  # it will not come to read this
    assert watching.stopped
    assert asking.stopped
    assert not member.store.change_feed.is_active
    with pytest.raises(ActorStopped):
        await idle.send(create(b"a"))


async def test_after_a_restart_new_streams_work_and_old_ones_stay_ended(member, autojump_clock):
    async with member.running() as hub:
        old, idle = Waiter(hub), Waiter(hub)
        await old.send(create(b"a"))
        await old.lines(1)
    member.hub.inbox.reopen()
    member.put(b"a")
    async with member.running() as hub:
        hub.unblock(old.stream)
        await old.send(create(b"b"))
        await idle.send(create(b"a", start_revision=2))
        assert await idle.lines(2) == ["2 #0 created", "2 #0 +a=v@2"]
        assert old.frames == []
        assert hub.watches is not None
        assert hub.watches.watchers == 1


async def test_a_defect_ends_the_hub_with_its_error(member, autojump_clock, monkeypatch):
    streams: list[Stream] = []

    def broken(*_: object) -> None:
        raise ZeroDivisionError

    monkeypatch.setattr("trioetcd.actors.watch.hub.WatchSet.create", broken)
    with pytest.RaisesGroup(ZeroDivisionError):
        async with member.running() as hub:
            first, second = Waiter(hub), Waiter(hub)
            streams += [first.stream, second.stream]
            await first.send(create(b"a"))
            await second.send(create(b"a"))
            await trio.sleep_forever()
    assert all(stream.is_closed for stream in streams)


async def test_watchers_continue_after_a_snapshot(member, autojump_clock):
    async with member.running() as hub:
        client = Waiter(hub)
        await client.send(create(b"a"))
        await client.lines(1)
        newer = World()
        newer.put(b"a", b"a")
        member.store = newer.store
        hub.store_replaced(newer.store)
        assert await client.lines(1) == ["3 #0 +a=v@2 +a=v@3"]
        member.put(b"a")
        assert await client.lines(1) == ["4 #0 +a=v@4"]


@pytest.mark.slow
async def test_the_watchers_of_one_key_are_served_in_slices(member, autojump_clock):
    async with member.running() as hub:
        client = Waiter(hub, limit=10**6)
        for _ in range(2 * OFFERS_PER_TURN):
            await client.send(create(b"a"))
        await client.lines(2 * OFFERS_PER_TURN)
        await trio.testing.wait_all_tasks_blocked()
        member.put(b"a")
        assert len(client.read()) == OFFERS_PER_TURN
        assert len(await client.lines(OFFERS_PER_TURN)) == OFFERS_PER_TURN


async def test_the_time_of_a_step_is_divided_among_the_clients_it_served(member, autojump_clock):
    async with member.running() as hub:
        heavy, light, idle = Waiter(hub), Waiter(hub), Waiter(hub)
        for client, key in (*[(heavy, b"a")] * 3, (light, b"a"), (idle, b"b")):
            await client.send(create(key))
        await trio.testing.wait_all_tasks_blocked()
        light.offer = lambda frame: autojump_clock.jump(4) or True
        member.put(b"a")
        assert (heavy.used, light.used, idle.used) == (3, 1, 0)
