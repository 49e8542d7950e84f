"""Progress messages.  A response is written as `revision #id flags events`."""

from tests.actors.watch.world import INTERVAL, World

NO_PUT, NO_DELETE = 0, 1


def test_progress_is_sent_when_all_watches_are_up_to_date(world):
    stream = world.client()
    world.watches.progress(stream)
    world.watch(stream, b"a")
    world.put(b"b")
    world.settle()
    world.watches.progress(stream)
    assert world.lines(stream) == ["1 #-1", "1 #0 created", "2 #-1"]


def test_progress_is_not_sent_while_a_watch_reads_history(world):
    world.put(b"a")
    stream = world.client()
    world.watch(stream, b"b")
    world.watch(stream, b"a", start_revision=1)
    world.watches.progress(stream)
    assert world.lines(stream)[2:] == ["2 #1 +a=v@2"]
    world.watches.progress(stream)
    assert world.lines(stream) == ["2 #-1"]


def test_progress_is_not_sent_before_a_future_watch_starts(world):
    stream = world.client()
    world.watch(stream, b"a", start_revision=3)
    for _ in range(2):
        world.watches.progress(stream)
        world.put(b"b")
        world.settle()
    world.watches.progress(stream)
    assert world.lines(stream) == ["1 #0 created", "3 #-1"]


def test_a_watch_that_compaction_ended_does_not_block_progress(world):
    world.put(b"a", b"a")
    world.compact(3)
    stream = world.client()
    world.watch(stream, b"a", start_revision=1)
    world.settle()
    world.watches.progress(stream)
    assert world.lines(stream)[2:] == ["3 #-1"]


def test_progress_never_exceeds_the_sent_changes(world):
    stream = world.client()
    world.watch(stream, b"a")
    world.put(b"a")
    world.watches.progress(stream)  # the change is there, and not published yet
    assert world.lines(stream) == ["1 #0 created", "1 #-1", "2 #0 +a=v@2"]


def tick(world: World) -> None:
    world.settle()
    world.now += 1.1 * INTERVAL
    world.watches.send_progress(world.now)


def test_a_quiet_watch_receives_progress_in_every_interval(world):
    stream = world.client()
    world.watch(stream, b"a", progress_notify=True)
    world.watch(stream, b"a")
    world.put(b"b")
    tick(world)
    tick(world)
    assert world.lines(stream)[2:] == ["2 #0", "2 #0"]


def test_a_watch_with_events_receives_no_progress_in_that_interval(world):
    stream = world.client()
    world.watch(stream, b"a", progress_notify=True)
    world.put(b"a")
    tick(world)
    assert world.lines(stream)[1:] == ["2 #0 +a=v@2"]
    tick(world)
    assert world.lines(stream) == ["2 #0"]


def test_a_watch_that_is_behind_receives_no_progress(world):
    stream = world.client(limit=1)
    world.watch(stream, b"a", progress_notify=True)
    world.watch(stream, b"a", start_revision=9, progress_notify=True)
    world.put(b"a")
    tick(world)
    assert world.lines(stream) == ["1 #0 created", "1 #1 created"]


def test_progress_has_jitter_and_ends_with_the_last_watch_that_wants_it(world):
    stream = world.client()
    world.watch(stream, b"a", progress_notify=True)
    assert INTERVAL <= world.ticks.next_time <= 1.1 * INTERVAL
    world.watches.cancel(stream, 0)
    assert world.ticks.next_time == float("inf")
