"""A refused value keeps etcd's message and status, and gets a line that says what to type."""

import json
import sys
from io import BytesIO
from pathlib import Path

import pytest

from tests.cli.ctl.terminal import Terminal, TerminalOutput, open_terminal, say
from trioetcd.cli.console import Console
from trioetcd.cli.ctl.main import run_ctl
from trioetcd.cli.main import main

FORMATS = "fields, json, protobuf, simple, table"


@pytest.mark.parametrize(
    ("line", "status", "error", "hint"),
    [
        ("lease grant 60s", 128, 'bad TTL (strconv.ParseInt: parsing "60s"', "such as 60"),
        ("lease grant 1h30m", 128, "bad TTL", "such as 5400"),
        ("lease grant 1.5", 128, "bad TTL", "such as 60"),
        ("lock a --ttl 2m", 1, 'invalid argument "2m"', "such as 120"),
        ("lease revoke 0x1", 128, "bad lease ID arg", "without 0x"),
        ("member remove nobody", 128, "bad member ID arg", "`member list` prints"),
        ("get a -w yaml", 4, "unsupported output format", FORMATS),
        ("get a -w table", 4, "table not supported as output format", "-w json"),
        ("get a --limit 1k", 1, 'invalid argument "1k"', "without a unit"),
        ("get a --hex=yes", 1, 'invalid argument "yes"', "true or false"),
        ("get a --command-timeout 30", 1, 'invalid argument "30"', "as in 30s"),
        ("get a --command-timeout 1d", 1, 'invalid argument "1d"', "1h30m"),
        ("get a --order up", 4, "bad sort order up", "ASCEND or DESCEND"),
        ("get a --sort-by size", 4, "bad sort target size", "VALUE or VERSION"),
        ("get a --consistency strong", 4, "unknown consistency flag", "s (serializable)"),
        ("role grant-permission r rw a", 128, "invalid permission type", "or readwrite"),
        ("del a --prefix false", 128, "too many arguments", "--prefix=false"),
        ("--insecure-transport no get a", 1, "unknown command", "--insecure-transport=false"),
    ],
)
async def test_ctl_says_what_to_type(line: str, status: int, error: str, hint: str):
    async with open_terminal() as terminal:
        done = await terminal.run(*line.split())
    first, second, *rest = done.err.splitlines()
    assert done.status == status
    assert first.startswith(f"Error: {error}")
    assert second.startswith("Hint: ")
    assert second.endswith(hint)
    assert rest in ([], ["--help lists all flags.", ""])


async def test_other_errors_and_successes_get_no_hint():
    async with open_terminal() as terminal:
        assert await terminal.run("put", "a", "--prev-kv", "true") == (0, "OK\n", "")
        assert (await terminal.run("lease", "revoke", "1")).err.count("\n") == 1


@pytest.mark.parametrize(
    ("line", "status", "hint"),
    [
        ("serve --listen-client-urls 127.0.0.1:2379", 2, "such as http://127.0.0.1:2379"),
        ("serve --listen-client-urls localhost:2379", 2, "such as http://localhost:2379"),
        ("serve --listen-client-urls [::1]:2379", 2, "such as http://[::1]:2379"),
        ("serve --listen-client-urls 2379", 2, "such as http://HOST:2379"),
        ("serve --listen-peer-urls https://a", 2, "such as https://a:PORT"),
        ("serve --listen-peer-urls http://a:1/", 2, "such as http://a:1"),
        ("serve --listen-peer-urls http://a:1", 1, "--initial-advertise-peer-urls"),
        ("serve --initial-cluster a=10.0.0.1:2380", 1, "such as http://10.0.0.1:2380"),
        ("serve --initial-cluster http://10.0.0.1:2380", 1, "NAME=URL"),
        ("serve --initial-cluster-state old", 2, "new, existing"),
        ("serve --client-cert-auth false", 1, "--client-cert-auth=false"),
        ("serve -pre-vote True", 1, "-pre-vote=true"),
        ("serve --config etcd.yaml", 1, "--config-file etcd.yaml"),
        ("serve name=a", 1, "--name"),
        ("serve version", 1, "trioetcd serve --version"),
        ("serve --name --data-dir a", 1, "without blanks"),
        ("serve --log-level verbose", 1, "panic or fatal"),
        ("serve --auto-compaction-mode time", 1, "periodic or revision"),
        ("serve --auto-compaction-retention 1d", 1, "1h30m"),
        ("util snapshot status a -w yaml", 4, FORMATS),
        ("util snapshot restore a --skip-hash-check true", 128, "--skip-hash-check=true"),
        ("util snapshot restore a --initial-cluster default=a:1", 1, "such as http://a:1"),
    ],
)
def test_serve_and_util_say_what_to_type_on_a_terminal(
    line: str, status: int, hint: str, capsys, monkeypatch, tmp_path: Path
):
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert main(line.split()) == status
    first, *_, last = capsys.readouterr().err.splitlines()
    assert first.startswith(("Error: ", "invalid value "))
    assert last.startswith("Hint: ")
    assert last.endswith(hint)


@pytest.mark.parametrize(("name", "is_terminal"), [("trioetcd", False), ("etcd", True)])
def test_a_wrong_setting_is_json_where_the_log_is(name, is_terminal: bool, capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: is_terminal)
    assert main([*(["serve"] if name == "trioetcd" else []), "--auto-tls", "false"], name) == 1
    line = json.loads(capsys.readouterr().err)
    assert (line["level"], line["msg"]) == ("warn", "failed to verify flags")
    assert line["error"] == "'false' is not a valid flag"
    assert line["hint"].endswith("--auto-tls=false")


@pytest.mark.parametrize(
    ("key", "value", "hint"),
    [("listen-peer-urls", "a:1", "http://a:1"), ("initial-cluster-state", "old", "new, existing")],
)
def test_variables_and_files_get_the_hints_of_flags(
    key, value, hint, tmp_path, capsys, monkeypatch
):
    (tmp_path / "etcd.yaml").write_text(f"{key}: {value}")
    assert main(["serve", "--config-file", str(tmp_path / "etcd.yaml")]) == 1
    monkeypatch.setenv(f"ETCD_{key.upper().replace('-', '_')}", value)
    assert main(["serve"]) == 1
    found = [json.loads(line)["hint"] for line in capsys.readouterr().err.splitlines()]
    assert [one.endswith(hint) for one in found] == [True, True]


@pytest.mark.parametrize(
    ("line", "typed", "words"),
    [
        ("put a", b"1", "`put KEY VALUE`"),
        ("txn", b"\n\n\n", "`txn -i`"),
        ("user add a --interactive=false", b"secret\n", "the password"),
        ("import -", b"", "`import FILE`"),
        ("watch -i", b"", "`watch KEY`"),
    ],
)
@pytest.mark.parametrize("stream", [TerminalOutput, BytesIO])
async def test_only_on_a_terminal_a_command_says_what_it_waits_for(line, typed, words, stream):
    async with open_terminal() as terminal:
        console = Console(stream(typed), terminal.out, terminal.err, {})
        await run_ctl(line.split(), console, terminal.network)
    assert (words.encode() in terminal.err.getvalue()) == (stream is TerminalOutput)


@pytest.mark.slow
async def test_a_snapshot_is_called_truncated_wherever_it_ends(tmp_path: Path, capsys):
    path, restored = tmp_path / "snapshot.db", str(tmp_path / "restored")
    async with open_terminal() as terminal:
        await say(terminal, "snapshot", "save", str(path))
    whole = path.read_bytes()

    async def errors(data: bytes) -> list[str]:
        path.write_bytes(data)
        found = []
        for words in (["status", str(path)], ["restore", str(path), "--data-dir", restored]):
            status = main(["util", "snapshot", *words])
            found += [capsys.readouterr().err, (await Terminal(None).run("snapshot", *words)).err]
        assert status == 1
        return found

    for size in (0, 10, 100, 4096, 8192 + 32, len(whole) // 2, len(whole) - 33, len(whole) - 1):
        for error in await errors(whole[:size]):
            assert "the file is truncated" in error, size
    for other in (whole[:-32], whole[:-1] + bytes([whole[-1] ^ 1]), b"no snapshot " * 100):
        assert "truncated" not in "".join(await errors(other))
