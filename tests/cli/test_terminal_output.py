"""Our own commands escape what could command a terminal, and leave it as they found it."""

import json
import os
import termios
from io import BytesIO

import pytest
import trio

from tests.cli.ctl.terminal import URL, TerminalOutput, open_terminal
from trioetcd import NodeSettings, open_node
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.main import run_ctl
from trioetcd.cli.main import main
from trioetcd.cli.tools.doctor.findings import Finding, Severity

UNSAFE = "\x1b\x07\r\x7f\x9b\u202e\u2066\u200f\u061c"
TEXT = f"a{UNSAFE}z"


@pytest.mark.slow
@pytest.mark.parametrize("shape", ["simple", "json"])
async def test_names_keys_and_values_are_escaped(shape: str):
    async with open_terminal(name=TEXT, client_urls=(URL,)) as terminal:
        for value in (TEXT, TEXT + "2"):
            await terminal.run("put", TEXT, value)
        for words in (
            *(("history", TEXT), ("diff", "", "1", "2"), ("diff", "", "2", "3"), ("export",)),
            *(
                ("top", "--once"),
                ("doctor",),
                ("migrate", "check"),
                ("actors",),
                ("clients",),
                ("undo", "", "--to=2", "-y"),
            ),
            ("reclaim",),
        ):
            done = await terminal.run("-w", shape, *words)
            assert done.out, words
            assert set(done.out + done.err).isdisjoint(UNSAFE), words


@pytest.mark.slow
async def test_escapes_in_json_keep_the_text():
    async with open_terminal(name=TEXT, client_urls=(URL,)) as terminal:
        await terminal.run("put", TEXT, TEXT)
        item = json.loads((await terminal.run("export")).out.splitlines()[1])
        assert item["key"] == item["value"] == TEXT
        top = json.loads((await terminal.run("top", "--once", "-w", "json")).out)
        assert top["members"][0]["name"] == TEXT
        assert (await terminal.run("get", TEXT)).out == f"{TEXT}\n{TEXT}\n"  # as etcdctl prints it


async def test_a_key_cannot_forge_a_line():
    async with open_terminal() as terminal:
        await terminal.run("put", "a\n- b", "1")
        assert (await terminal.run("diff", "", "1", "2")).out == "+ a\\n- b\n  + 1\n"


def test_a_name_cannot_add_a_command_to_a_finding():
    finding = Finding(Severity.WARNING, "slow", "1 s", ("# restart a\nreboot",))
    assert finding.in_words("warning") == "warning: slow (1 s)\n    # restart a\\nreboot\n"


@pytest.mark.slow
@pytest.mark.parametrize("shape", ["simple", "json"])
async def test_wal_dump_escapes_keys_and_values(shape: str, tmp_path, capsys):
    async with open_node(NodeSettings(data_dir=tmp_path)) as node, node.client() as client:
        await client.put(TEXT, TEXT)
    assert main(["util", "wal", "dump", str(tmp_path), "--values", "-w", shape]) == 0
    out = capsys.readouterr().out
    assert "\\u202e" in out
    assert set(out).isdisjoint(UNSAFE)


@pytest.mark.slow
@pytest.mark.parametrize("line", ["top", "actors --watch"])
async def test_q_quits_and_restores_the_terminal(line: str):
    keyboard, device = os.openpty()
    with (
        os.fdopen(keyboard, "wb", buffering=0) as keys,
        os.fdopen(device, "rb", buffering=0) as stdin,
    ):

        class Screen(TerminalOutput):
            def write(self, data) -> int:
                keys.write(b"xq")  # without Enter
                return super().write(data)

        before = termios.tcgetattr(stdin)
        async with open_terminal() as terminal:
            console = Console(stdin, Screen(), BytesIO(), {})
            with trio.fail_after(30):
                assert await run_ctl(line.split(), console, terminal.network) == 0
        assert termios.tcgetattr(stdin) == before
