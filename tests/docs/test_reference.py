"""The reference of flags and commands is what the code says."""

import re
from pathlib import Path

import pytest

from scripts.generate.flags import FOLDER, GATES, SERVE, STATUSES, pages
from tests.cli.ctl.terminal import Terminal, open_terminal, say
from trioetcd.cli.ctl.command import CATALOG as CTL
from trioetcd.cli.errors import Exit
from trioetcd.cli.util.command import CATALOG as UTIL
from trioetcd.server.config import feature_gates
from trioetcd.server.config.file import read_file
from trioetcd.server.config.flags import BY_NAME
from trioetcd.server.config.server import load
from trioetcd.server.config.sources import ConfigError
from trioetcd.wire.net.memory_network import MemoryNetwork


@pytest.mark.parametrize("path", pages(), ids=lambda path: path.name)
def test_the_page_is_what_the_script_makes(path: Path):
    made = pages()[path]
    assert path.read_text(encoding="utf-8") == made, "run scripts/generate/flags.py"


def test_the_file_has_every_key_with_its_default():
    commented = (FOLDER / "etcd.yaml").read_text(encoding="utf-8")
    keys = re.sub(r"^( *)#([a-z0-9-]+:)", r"\1\2", commented, flags=re.MULTILINE)
    given = read_file(keys, "etcd.yaml")
    assert [remark.fields for remark in given.remarks if remark.is_warning] == []
    assert len(given.values) > 90
    for name, value in given.values.items():
        assert value == BY_NAME[name].default, name


def test_every_gate_that_does_something_is_explained():
    assert set(GATES) <= set(feature_gates.DEFAULTS)


def test_what_wins_is_as_the_page_says():
    with pytest.raises(ConfigError) as refused:
        load(["--name=a"], {"ETCD_NAME": "b"}, lambda path: "")
    assert str(refused.value).partition(" (")[0] in SERVE.replace("\n   ", " ")
    from_file = load(
        ["--config-file=f", "--name=a"], {"ETCD_NAME": "b"}, lambda path: "name: written"
    )
    assert from_file.node.name == "written"
    assert load(["--name=a", "--name=b"], {}, lambda path: "").node.name == "b"


@pytest.mark.parametrize(("program", "catalog"), [("ctl", CTL), ("util", UTIL)])
def test_every_flag_is_explained_under_its_command(program: str, catalog):
    page = (FOLDER / "commands.md").read_text(encoding="utf-8")
    tables = re.findall(r"^#### (.*)\n\n((?:\|.*\n)+)", page, flags=re.MULTILINE)
    for command in catalog.all_commands():
        rows = "".join(rows for names, rows in tables if f"`{program} {command.name}`" in names)
        explained = re.findall(r"^\| `--([\w-]+)`.* \| \S[^|]* \|$", rows, flags=re.MULTILINE)
        assert set(explained) == {*command.inherited, *command.flags}, command.name


def test_every_exit_status_is_explained():
    assert set(Exit) <= set(STATUSES)


@pytest.mark.slow
async def test_commands_exit_as_the_page_says(autojump_clock):
    expected = {
        "get missing": 0,
        "del missing": 0,
        "history missing": 0,
        "put a 1 --lease 7": 1,
        "get a --unknown": 1,
        "unknown": 1,
        "diff a 3 4 --exit-code": 1,
        "doctor --can-stop default": 1,
        "get a --endpoints http://[": 2,
        "lease keep-alive 7 --once": 2,
        "txn": 3,
        "check perf --prefix a": 3,
        "get a --write-out yaml": 4,
        "watch a --rev 1": 5,
        "get": 128,
        "get a --prefix --from-key": 128,
        "get a --endpoints https://127.0.0.1:2379 --cacert missing.pem": 128,
    }
    async with open_terminal() as terminal:
        for line in ("put a 1", "put a 2", "put a 3", "compaction 3"):
            await say(terminal, *line.split())
        assert {line: (await terminal.run(*line.split())).status for line in expected} == expected
        assert await say(terminal, "txn", stdin=b'value("a") = "0"\n\n\n\n') == "FAILURE\n"
        for line in ("user add root:right", "auth enable"):
            await say(terminal, *line.split())
        assert (await terminal.run("get", "a", "--user", "root:wrong")).status == 2
        assert (await terminal.run("lease", "timetolive", "7", "--keys")).status == 2


@pytest.mark.slow
async def test_commands_without_a_server_exit_as_the_page_says(
    autojump_clock, tmp_path, monkeypatch
):
    expected = {
        "get a": 1,
        "endpoint health": 1,
        "get a --user root:right": 1,
        "lease keep-alive 7 --once": 2,
        "lease timetolive 7": 1,
        "top --once": 2,
        "reclaim": 2,
        "doctor": 2,
        "migrate check": 2,
        "snapshot save saved.db": 5,
    }
    monkeypatch.chdir(tmp_path)
    terminal = Terminal(MemoryNetwork())
    assert {line: (await terminal.run(*line.split())).status for line in expected} == expected
