"""Watches that are typed: which lines are answered, and which end it, as in etcdctl 3.5."""

import json

import pytest
import trio

from tests.cli.ctl.terminal import open_terminal
from trioetcd.wire.http2.limits import PingMonitor

NUMBER = "bad number of arguments"


@pytest.mark.parametrize(
    ("line", "key", "answer"),
    [
        ("watch -- a", "", NUMBER),
        ("watch --prefix -- a", "", NUMBER),
        ("watch a b c", "", NUMBER),
        ("watch --prefix a b", "", "`range_end` and `--prefix` are mutually exclusive"),
        ("watch a -- true", "k", f"{NUMBER} (found conflicting environment key)"),
        ("watch", "", "command type or key is not provided"),
    ],
)
async def test_a_line_that_watches_nothing_is_answered(line: str, key: str, answer: str):
    async with open_terminal() as terminal:
        typed = f"{line}\nprogress\n".encode()
        status, _, said = await terminal.run("watch", "-i", stdin=typed, ETCDCTL_WATCH_KEY=key)
    end = "Error: error reading watch request line: EOF"
    assert (status, said) == (3, f"Invalid command {line} ({answer})\n{end}\n")


@pytest.mark.slow
async def test_how_far_a_server_has_compacted_is_in_the_last_answer_of_a_watch():
    async with open_terminal() as terminal:
        for value in "123":
            await terminal.run("put", "a", value)
        await terminal.run("compaction", "3")
        status, out, _ = await terminal.run("watch", "a", "--rev=1", "-w", "json")
    said = json.loads(out)
    assert (status, said["Events"], said["CompactRevision"], said["Canceled"]) == (5, [], 3, True)


@pytest.mark.parametrize(
    ("line", "key", "answer"),
    [
        ("watch a --", "", f"{NUMBER} (found separator --, but no commands)"),
        ("watch --prefix", "", NUMBER),
        ("watch a", "k", f"{NUMBER} (found conflicting environment key)"),
        ("watch --help", "", "pflag: help requested"),
        ("watch --nosuch a", "", "unknown flag: --nosuch"),
    ],
)
async def test_a_line_with_wrong_arguments_exits_the_prompt(line: str, key: str, answer: str):
    async with open_terminal() as terminal:
        typed = f"{line}\nnosuch\n".encode()
        status, _, said = await terminal.run("watch", "-i", stdin=typed, ETCDCTL_WATCH_KEY=key)
    assert (status, said) == (128, f"Error: {answer}\n")


@pytest.mark.slow
async def test_a_watch_without_events_keeps_its_connection(monkeypatch, autojump_clock):
    """`--keepalive-time` is 2 s unless given; servers leave those that ping more than every 5 s."""
    check, checked = PingMonitor.check_client_pings, []

    def check_and_record(*arguments, **options) -> None:
        checked.append("broken")
        check(*arguments, **options)
        checked[-1] = "fine"

    monkeypatch.setattr(PingMonitor, "check_client_pings", check_and_record)
    async with open_terminal() as terminal:
        with trio.move_on_after(100):
            await terminal.run("watch", "a")
    assert set(checked) == {"fine"}
