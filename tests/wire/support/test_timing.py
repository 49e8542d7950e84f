"""Long steps are counted by kind, once for all who share an event loop."""

import trio
import trio.testing

from trioetcd.wire.support.timing import LONG_SECONDS, long_steps


async def test_steps_are_counted_beyond_the_limit(mock_clock: trio.testing.MockClock):
    steps = long_steps()
    for seconds in (LONG_SECONDS / 2, 0.5, 0.1):
        began = trio.current_time()
        mock_clock.jump(seconds)
        steps.ended("reads", began)
    assert steps.kinds["reads"].count == 2
    assert round(steps.kinds["reads"].longest, 6) == 0.5
    assert long_steps() is steps
