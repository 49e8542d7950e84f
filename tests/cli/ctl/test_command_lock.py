"""The lock of a command is lost when any other would be, and passes on after the time to stop."""

import pytest
import trio

from tests.cli.tools.doctor.advice.operator import Operator, operate
from tests.seams import open_client
from trioetcd.cli.ctl.command_lock import command_lock
from trioetcd.client import LeaseLost
from trioetcd.wire.support.tasks import background_tasks

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(("ttl", "stop_seconds"), [(10, 5), (3, 1.5), (1, 0.5)])
@pytest.mark.parametrize("held_seconds", [0.2, 4.2, 14.5])
def test_only_the_expiry_comes_later(ttl, stop_seconds, held_seconds):
    lost_at = {}

    async def hold(kind, lock, task_status):
        with pytest.raises(LeaseLost):  # noqa: PT012
            async with lock:
                task_status.started()
                try:
                    await trio.sleep_forever()
                finally:
                    lost_at[kind] = trio.current_time()

    async def play(operator: Operator) -> None:
        async with (
            open_client("http://m1:2379", network=operator.network.host("far")) as far,
            open_client("http://m1:2379", network=operator.terminal.network) as near,
            background_tasks() as nursery,
        ):
            await nursery.start(hold, "plain", far.lock("plain", ttl=max(ttl, 2)))
            await nursery.start(hold, "command", command_lock(far, b"job", ttl, stop_seconds))
            await trio.sleep(held_seconds)
            assert not lost_at
            operator.network.cut(["far"], ["m1"])
            async with near.lock("job"):
                assert lost_at["command"] == pytest.approx(lost_at["plain"], abs=0.1)
                assert stop_seconds < trio.current_time() - lost_at["command"] < stop_seconds + 2

    operate(play, members=1)
