"""Commands that read a whole data directory show the progress of long work on a terminal."""

import errno
import sys
from itertools import count

import pytest

from tests.cli.util.conftest import live
from trioetcd.cli.terminal import CLEAR_LINE
from trioetcd.cli.util import step_progress

pytestmark = pytest.mark.slow
VERIFYING = ["reading the log", "checking the rows: ", "replaying the log: ", "comparing the rows"]


@pytest.fixture
async def data_dir(tmp_path):
    await live(tmp_path / "data", users=False)
    return tmp_path / "data"


def let_each_step_take(seconds: float, monkeypatch) -> None:
    monkeypatch.setattr(step_progress, "monotonic", count(step=seconds).__next__)


@pytest.mark.parametrize("is_terminal", [False, True])
@pytest.mark.parametrize(("command", "steps"), [("verify", VERIFYING), ("du", ["reading "])])
async def test_only_long_work_shows_steps(command, steps, is_terminal, data_dir, run, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    let_each_step_take(0, monkeypatch)
    short = run(command, data_dir)
    assert (short.status, short.err) == (0, "")
    let_each_step_take(10, monkeypatch)
    long = run(command, data_dir)
    assert (long.status, long.out) == (0, short.out)
    if is_terminal:
        assert [step for step in steps if step not in long.err] == []
        assert long.err.endswith(CLEAR_LINE)
    else:
        assert long.err == ""


async def test_progress_that_nobody_reads_does_not_stop_the_work(data_dir, run, monkeypatch):
    def write(_):
        raise OSError(errno.EPIPE, "Broken pipe")

    monkeypatch.setattr(sys.stderr, "write", write)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    let_each_step_take(10, monkeypatch)
    assert run("verify", data_dir).out.endswith("is whole\n")
