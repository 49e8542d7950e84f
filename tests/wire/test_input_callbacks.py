"""Callbacks for input behave alike in their tasks and on the shortcut."""

from __future__ import annotations

import socket
import sys
import time
from functools import partial

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.wire.port.test_reader import Pass
from trioetcd.wire.input_callbacks import (
    MOST_FOLLOWING,
    after_input,
    call_on_input,
    has_shortcut,
    take_shortcut,
)

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="there is no epoll")


@pytest.fixture
def pair():
    ours, theirs = socket.socketpair()
    with ours, theirs:
        ours.setblocking(False)
        theirs.setblocking(False)
        yield ours, theirs


@pytest.fixture(params=["task", "shortcut"])
async def either_way(request):
    if request.param == "shortcut":
        take_shortcut()


async def test_the_tested_release_of_trio_has_the_shortcut():
    """After an upgrade: read Trio's loop, and add the release to CHECKED_RELEASES."""
    take_shortcut()
    assert has_shortcut()


@pytest.mark.parametrize("release", ["0.3.0", "0.290.0", "0.99.0"])
async def test_an_unknown_release_of_trio_is_left_as_it_is(release, monkeypatch):
    monkeypatch.setattr(trio, "__version__", release)
    take_shortcut()
    assert not has_shortcut()


async def test_the_shortcut_needs_no_pass_of_the_loop(pair):
    ours, theirs = pair
    take_shortcut()
    passes, seen = Pass(), []
    trio.lowlevel.add_instrument(passes)

    def take() -> None:
        ours.recv(1)
        seen.append(passes.number)
        if len(seen) == 100:
            scope.cancel()

    await wait_all_tasks_blocked()
    theirs.send(bytes(200))
    with trio.CancelScope() as scope:
        await call_on_input(ours.fileno(), take)
    assert len(seen) == 100
    assert len(set(seen)) == 1


async def test_a_few_functions_may_follow_a_callback_on_the_shortcut(pair):
    ours, theirs = pair
    assert not after_input()(print)
    take_shortcut()
    follow_with, seen = after_input(), []

    def take() -> None:
        for number in range(MOST_FOLLOWING + 1):
            if not follow_with(partial(seen.append, number)):
                seen.append("refused")
        seen.append(ours.recv(1))
        scope.cancel()

    theirs.send(b"a")
    with trio.CancelScope() as scope:
        await call_on_input(ours.fileno(), take)
    assert seen == ["refused", b"a", *range(MOST_FOLLOWING)]
    assert not follow_with(print)


async def test_a_callback_runs_as_its_task_and_ends_with_it(either_way, pair):
    ours, theirs = pair
    task, seen = trio.lowlevel.current_task(), []

    def take() -> None:
        seen.append((ours.recv(1), trio.lowlevel.current_task()))
        scope.cancel()

    theirs.send(b"abc")
    for _ in range(2):
        with trio.CancelScope() as scope:
            await call_on_input(ours.fileno(), take)
    await trio.lowlevel.wait_readable(ours)
    assert seen == [(b"a", task), (b"b", task)]


@pytest.mark.parametrize("cancels", [False, True])
async def test_an_error_of_a_callback_is_raised_in_its_task(either_way, pair, cancels):
    ours, theirs = pair

    def fail() -> None:
        if cancels:
            scope.cancel()
        raise ValueError("the callback's")

    theirs.send(b"a")
    with pytest.raises(ValueError, match="the callback's"), trio.CancelScope() as scope:
        await call_on_input(ours.fileno(), fail)


async def test_endless_input_holds_up_no_task_timer_socket_or_thread(either_way, pair):
    ours, theirs = pair
    theirs.send(b"never read")
    called = trio.Event()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(call_on_input, ours.fileno(), called.set)
        await called.wait()
        await trio.sleep(0.001)
        assert await trio.to_thread.run_sync(abs, -1) == 1
        ours.send(b"answer")
        await trio.lowlevel.wait_readable(theirs)
        nursery.cancel_scope.cancel()


async def test_a_deadline_that_a_callback_sets_is_kept(either_way, pair):
    ours, theirs = pair

    def take() -> None:
        ours.recv(1)
        scope.deadline = trio.current_time() + 0.001

    theirs.send(b"a")
    began = time.monotonic()
    with trio.move_on_after(60) as scope:
        await call_on_input(ours.fileno(), take)
    assert time.monotonic() - began < 60
