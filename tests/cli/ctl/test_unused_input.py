"""Where ctl drops a part of its input, as etcdctl does, it says so."""

from __future__ import annotations

import os

import pytest

from tests.cli.ctl.terminal import open_terminal, say
from trioetcd.cli.text_lines import TextLines


@pytest.mark.slow
@pytest.mark.parametrize("command", ["add joe", "passwd root"])
@pytest.mark.parametrize(
    ("flag", "piped", "password", "warning"),
    [
        ("--interactive=false", b"correct horse\n", "correct", "pipe the line twice"),
        ("--interactive=false", b"correct\r\n", "correct", ""),
        ("--interactive", b"correct horse\n" * 2, "correct horse", ""),
        ("--interactive", b" correct \n" * 2, "correct", "spaces around the password"),
    ],
)
async def test_a_password_that_is_cut_gets_a_warning(command, flag, piped, password, warning):
    async with open_terminal() as terminal:
        await say(terminal, "user", "add", "root:x")
        done = await terminal.run("user", *command.split(), flag, stdin=piped)
        assert (done.status, bool(done.err), warning in done.err) == (0, bool(warning), True)
        assert "horse" not in done.err
        await say(terminal, "auth", "enable")
        name = command.split()[1]
        await say(terminal, f"--user={name}:{password}", "user", "get", name)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("line", "piped", "warning"),
    [
        ("user add a --interactive=false", b"\nsecret\n", "is empty, and so is the password"),
        ("user add a --no-password --new-user-password=x", b"", "--new-user-password is not used"),
        ("txn", b"\nput a 1\n\n\nput b 2\n", "after the third empty line"),
        ("txn", b"\nput a 1\n\n\n\n \n", ""),
    ],
)
async def test_input_that_is_not_used_gets_a_warning(line: str, piped: bytes, warning: str):
    async with open_terminal() as terminal:
        done = await terminal.run(*line.split(), stdin=piped)
    assert (done.status, bool(done.err), warning in done.err) == (0, bool(warning), True)


@pytest.mark.parametrize("rest", [b"", b"more\n"])
def test_an_open_pipe_is_checked_for_more_text_without_waiting(rest: bytes):
    readable, writable = os.pipe()
    with os.fdopen(readable, "rb") as source, os.fdopen(writable, "wb", buffering=0) as sink:
        sink.write(b"first\n" + rest)
        lines = TextLines(source)
        assert (lines.readline(), lines.has_waiting_text()) == (b"first\n", bool(rest))
        assert os.get_blocking(readable)
