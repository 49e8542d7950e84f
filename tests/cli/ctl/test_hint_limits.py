"""An optional hint changes no status, and takes no longer than the dial timeout."""

import pytest
import trio

from tests.cli.ctl.terminal import open_terminal
from tests.cli.tools.doctor.advice.operator import Operator, operate
from trioetcd.cli.ctl.key_history import KeyHistory
from trioetcd.wire.errors import PermissionDenied


@pytest.mark.slow
@pytest.mark.parametrize("limit", ["", "--command-timeout=3s"])
@pytest.mark.parametrize("order", [("m1", "m2", "m3"), ("m3", "m1", "m2")], ids="-".join)
def test_a_silent_endpoint_delays_the_hint_of_history_only_briefly(order, limit):
    async def play(operator: Operator) -> None:
        for line in ("put gone 1", "del gone", "put key later", "compaction 4 --physical"):
            await operator.ctl(line)
        operator.network.cut(["terminal"], ["m3"])
        operator.use(*order)
        for words in ("gone", "gone --limit=2"):
            began = trio.current_time()
            line = f"history {words} {limit}".split()
            done = await operator.terminal.run(*operator.flags, *line)
            assert (done.status, "deleted at revision 4" in done.err) == (0, True), done.err
            assert trio.current_time() - began < 4.5  # two dial timeouts, on the mock clock

    operate(play)


@pytest.mark.parametrize("fails", [True, False])
async def test_history_says_if_its_check_has_no_result(fails, monkeypatch, autojump_clock):
    async def check(*_: object) -> None:
        if fails:
            raise PermissionDenied
        await trio.sleep_forever()

    monkeypatch.setattr(KeyHistory, "compacted_without_key", check)
    async with open_terminal() as terminal:
        await terminal.run("put", "a", "1")
        with trio.fail_after(3):
            done = await terminal.run("history", "a")
    assert (done.status, "version 1" in done.out, "could not check" in done.err) == (0, True, True)
