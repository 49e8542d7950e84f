"""`util link` creates etcd's three names, and the program acts by its name."""

import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from tests.architecture.source import ROOT
from tests.free_port import free_port
from tests.interop.processes import READY, clean_environment
from tests.prerequisites import require_program
from trioetcd.cli.main import main

SCRIPT = Path(sys.executable).with_name("trioetcd").resolve()


@pytest.mark.slow
def test_each_link_acts_like_the_program_of_its_name(tmp_path):
    assert main(["util", "link", str(tmp_path / "bin")]) == 0
    for name, word, begin in (
        ("etcd", "--version", "etcd Version: 3.6"),
        ("etcdctl", "version", "etcdctl version: 3.6"),
        ("etcdutl", "version", "etcdutl version: 3.6"),
    ):
        out = subprocess.check_output([tmp_path / "bin" / name, word], text=True)
        assert out.startswith(begin)


def test_a_real_etcd_is_replaced_only_by_force(tmp_path, capsys):
    (tmp_path / "etcdctl").write_text("real")
    assert main(["util", "link", str(tmp_path)]) == 1
    assert "etcdctl without --force" in capsys.readouterr().err
    assert [(path.name, path.read_text()) for path in tmp_path.iterdir()] == [("etcdctl", "real")]
    assert main(["util", "link", str(tmp_path), "--force"]) == 0
    assert main(["util", "link", str(tmp_path)]) == 0  # its own links are no obstacle
    assert [path.resolve() for path in tmp_path.iterdir()] == [SCRIPT] * 3


def test_pip_installs_none_of_the_names():
    project = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]
    assert list(project["scripts"]) == ["trioetcd"]


@pytest.mark.parametrize(
    ("name", "line", "usage"),
    [
        ("etcdctl", "get -h", "  etcdctl get "),
        ("etcdctl-3.6.0", "help", "  etcdctl COMMAND "),
        ("etcd", "-h", "  etcd [flags]"),
        ("etcdutl", "defrag -h", "  etcdutl defrag "),
        ("etcd", "gateway start -h", "  etcd gateway start "),
    ],
)
def test_help_uses_the_name(name: str, line: str, usage: str, capsys):
    assert main(line.split(), name) == 0
    assert usage in capsys.readouterr().out


@pytest.mark.parametrize(("name", "word"), [("etcdctl", "member"), ("etcdutl", "migrate")])
def test_completion_is_for_the_name(name: str, word: str, capsys):
    assert main(["completion", "bash"], name) == 0
    ask = f"COMP_LINE='{name} {word[:3]}' COMP_POINT=99; __{name}; echo $COMPREPLY; complete -p"
    script = f"{capsys.readouterr().out}\n{ask}"
    out = subprocess.check_output(["bash"], input=script, text=True)
    assert out == f"{word}\ncomplete -o default -F __{name} {name}\n"


@pytest.mark.parametrize(("name", "words"), [("etcd", []), ("trioetcd", ["serve"])])
def test_only_etcd_logs_json_on_a_terminal(name: str, words: list[str], capsys, monkeypatch):
    monkeypatch.setattr(sys.stderr, "isatty", lambda: True)
    assert main([*words, "--data-dir=/dev/null"], name) == 1
    assert capsys.readouterr().err.startswith('{"level":') == (name == "etcd")


@pytest.mark.realtime
@pytest.mark.parametrize("encoding", [{}, {"LC_ALL": "C", "PYTHONUTF8": "0"}])
def test_stop_scripts_find_a_member_that_was_started_as_etcd(encoding, tmp_path):
    pidof, pgrep = require_program("pidof"), require_program("pgrep")
    assert main(["util", "link", str(tmp_path)]) == 0
    clients, peers = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    flags = [f"--listen-client-urls={clients}", f"--advertise-client-urls={clients}"]
    flags += [f"--listen-peer-urls={peers}", "--data-dir", str(tmp_path / "data")]
    with subprocess.Popen(
        [tmp_path / "etcd", *flags], stderr=subprocess.PIPE, env=clean_environment(**encoding)
    ) as member:
        try:
            assert any(READY.encode() in line for line in member.stderr)
            for search in (
                [pidof, "etcd"],
                [pgrep, "-x", "etcd"],
                [pgrep, "-f", "^etcd"],
                [pgrep, "-f", f"^etcd {' '.join(flags)}"],
            ):
                found = subprocess.run(search, capture_output=True, text=True).stdout
                assert str(member.pid) in found.split(), search
        finally:
            member.kill()
