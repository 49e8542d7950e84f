"""Tasks that run only while a block does, and to its very end."""

import trio
import trio.testing

from tests.cancelling import cancelled_at
from trioetcd.wire.support.tasks import outer_nursery, split


async def test_cancelling_while_the_nursery_opens_leaves_no_half_open_block():
    for steps in range(1, 12):
        with trio.fail_after(5), cancelled_at(steps):
            async with outer_nursery() as nursery:
                with trio.CancelScope(shield=True):
                    await trio.testing.wait_all_tasks_blocked()
                nursery.start_soon(trio.sleep_forever)
                await trio.lowlevel.checkpoint()


async def test_its_tasks_outlive_a_cancelled_block():
    heard: list[str] = []
    asked, answers = trio.open_memory_channel[str](0)

    async def answer() -> None:
        async for word in answers:
            heard.append(word)

    with trio.fail_after(5), trio.CancelScope() as scope:
        async with outer_nursery() as nursery:
            nursery.start_soon(answer)
            scope.cancel()
            try:
                await trio.sleep_forever()
            finally:
                with trio.CancelScope(shield=True):
                    await asked.send("given back")
                    await trio.testing.wait_all_tasks_blocked()
    assert heard == ["given back"]


# -- Errors of several tasks, split by their kinds.


def test_what_is_no_exception_is_left_as_it_is():
    gone, cancelled = OSError(), KeyboardInterrupt()
    found, rest = split(BaseExceptionGroup("", [gone, cancelled]), OSError)
    assert found is not None
    assert found.exceptions == (gone,)
    assert isinstance(rest, BaseExceptionGroup)
    assert rest.exceptions == (cancelled,)
    found, left = split(rest, Exception)
    assert found is None
    assert isinstance(left, BaseExceptionGroup)
    assert left.exceptions == (cancelled,)


def test_an_error_alone_becomes_a_group():
    gone = OSError()
    found, rest = split(gone, OSError)
    assert found is not None
    assert (found.exceptions, rest) == ((gone,), None)
    assert split(gone, ValueError) == (None, gone)
    assert split(None, ValueError) == (None, None)
