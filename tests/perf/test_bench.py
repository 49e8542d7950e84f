"""scripts/bench.py starts the servers that are installed, or those that are named."""

import platform
import sys
from pathlib import Path

import pytest

from scripts.bench import bulk
from scripts.bench.compare import main, parse_arguments, ratios_to_go, ratios_to_plain
from scripts.bench.servers import PLAIN, Server, commands, compared


def started(monkeypatch: pytest.MonkeyPatch, *arguments: str) -> set[str]:
    """The names of the servers that a run with these arguments starts."""
    monkeypatch.setattr("sys.argv", ["bench.py", *arguments])
    return set(commands(parse_arguments()))


def test_what_is_not_installed_is_left_out(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("scripts.bench.servers.EXTRA", {"3.7.1": Path("/etcd37")})
    names = started(monkeypatch, "--etcd-3.4=", "--etcd-3.5=/etcd")
    assert names == {"go-3.5.1", "go-3.7.1", "trioetcd"}
    with pytest.raises(SystemExit, match=r"not installed: go-3\.4\.23"):
        started(monkeypatch, "--etcd-3.4=", "--only=trioetcd,go-3.4.23")


def test_the_baseline_runs_on_the_same_python_which_is_printed(monkeypatch, capsys, tmp_path):
    monkeypatch.setattr("scripts.bench.servers.ROOT", tmp_path)
    monkeypatch.setattr("scripts.bench.servers.checkout", lambda commit, parent: parent / commit)
    monkeypatch.setattr("sys.argv", ["bench.py", "--baseline=old"])
    ours = [sys.executable, "-m", "trioetcd", "serve"]
    old = ["env", f"--chdir={tmp_path / 'old'}", *ours]
    assert compared(parse_arguments(), tmp_path) == {"old": old, "trioetcd": ours}
    assert f" {platform.python_version()}, built " in capsys.readouterr().out


def test_the_plain_server_must_be_named(monkeypatch: pytest.MonkeyPatch):
    both = {"trioetcd", PLAIN}
    assert started(monkeypatch, "--tls=clients", f"--only=trioetcd,{PLAIN}") == both
    assert PLAIN not in started(monkeypatch, "--tls=clients")


def test_without_tls_there_is_nothing_to_compare(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
):
    with pytest.raises(SystemExit):
        started(monkeypatch, f"--only=trioetcd,{PLAIN}")
    assert f"{PLAIN} is for runs with --tls" in capsys.readouterr().err


def test_a_whole_shape_is_no_beginning_of_others(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setattr("sys.argv", ["bench.py", "put:10x1", "objects"])
    assert parse_arguments().shapes == ["put:10x1", "objects:1x1", "objects:10x1"]


def test_ours_are_compared_with_the_better_go_server_round_by_round():
    rounds = {"go-3.4": [50.0, 50.0, 500.0], "go-3.5": [100.0, 200.0, 400.0]}
    rounds["trioetcd"] = [200.0, 200.0, 800.0]
    servers = [Server(name, [], Path(), figures={"put": found}) for name, found in rounds.items()]
    assert ratios_to_go("put", servers, max) == ["trioetcd 2.00x"]
    assert ratios_to_go("put", servers[2:], max) == []


def test_the_ratio_is_that_of_the_rounds():
    """Here the machine becomes faster, and the medians of each server come from other rounds."""
    secure = Server("trioetcd", [], Path(), figures={"update:1x1": [90.0, 160.0, 350.0]})
    plain = Server(PLAIN, [], Path(), figures={"update:1x1": [100.0, 200.0, 400.0]})
    assert ratios_to_plain("update:1x1", [secure, plain]) == [f"trioetcd 0.88x of {PLAIN}"]
    assert ratios_to_plain("update:1x1", [secure]) == []


@pytest.mark.realtime
def test_snapshots_are_saved_and_restored_by_each_server(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str], tmp_path: Path
):
    small = ["--scale=0.0001", "--rounds=1", "--only=go-3.4.23,trioetcd", f"--directory={tmp_path}"]
    monkeypatch.setattr("sys.argv", ["bench.py", "snapshots", *small])
    main()
    _, *rows = [row.split() for row in capsys.readouterr().out.splitlines()]
    assert [row[:3] for row in rows] == [["save", "s", "go-3.4.23"], ["restore", "s", "go-3.4.23"]]
    assert all(float(row[-1].removesuffix("x")) > 0 for row in rows)


@pytest.mark.realtime
def test_chosen_bulk_jobs_run_on_each_server(capsys: pytest.CaptureFixture[str], tmp_path: Path):
    jobs = ["replay", "list-past", "snapshot", "compact-deleted", "revoke"]
    bulk.main([*jobs, "--keys=200", "--only=go-3.4.23,trioetcd", f"--directory={tmp_path}"])
    _, _, *rows = [row.split() for row in capsys.readouterr().out.splitlines()]
    assert [row[:3] for row in rows] == [[job, "200", "go-3.4.23"] for job in jobs]
    assert all(float(row[-1].removesuffix("x")) > 0 for row in rows)
