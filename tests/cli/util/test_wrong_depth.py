"""A path that leads into a data directory is refused, with the path that was meant."""

import re

import pytest
import trio

from tests.cli.util.conftest import live

COMMANDS = [
    "migrate --output new --data-dir",
    "migrate --back --force --target-version 3.5 --in-place",
    "defrag --data-dir",
    "verify",
    "salvage --output new",
]


@pytest.mark.slow
@pytest.mark.parametrize("command", COMMANDS)
def test_the_error_names_the_data_directory(command, run, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    data = tmp_path / "member"  # a data directory may have this name, too
    trio.run(live, data)
    files = sorted(tmp_path.rglob("*"))
    for part in ("member", "member/", "member/snap", "member/wal", "member/snap/db"):
        done = run(*command.split(), f"member/{part}")
        advice = re.search("is only a part of a data directory: pass (.*), which", done.err)
        assert (done.status, advice and advice[1]) == (1, str(data)), done.err
    assert sorted(tmp_path.rglob("*")) == files
    assert run(*command.split(), data).status == 0
