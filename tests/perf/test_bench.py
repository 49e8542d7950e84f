"""The benchmarks of scripts/bench.py run, and print the tables that the manual has."""

import platform
import re
import subprocess
import sys
from collections import defaultdict
from pathlib import Path

import pytest

from scripts.bench import bulk, servers, slowest, suite, sweep, tables
from scripts.bench.clients import compare as clients
from scripts.bench.interfaces import compare as interfaces
from scripts.bench.interfaces.setting import Setting, Tool
from scripts.bench.realistic.compare import Runner
from scripts.bench.realistic.driver import Driver
from tests.interop.etcd_programs import ROOT
from tests.prerequisites import require_program

MANUAL = "".join(
    (ROOT / "docs" / page).read_text("utf-8") for page in ("performance.md", "reference/limits.md")
)


def shapes(text: str) -> list[list[str]]:
    """Return the lines of each table, with `#` for every number."""
    found = re.findall(r"(?:^\|.*\n)+", text, re.MULTILINE)
    return [re.sub(r"\d[\d,.]*", "#", table).splitlines() for table in found]


@pytest.fixture
def run(capsys: pytest.CaptureFixture[str], tmp_path: Path):
    """Run a command line of bench.py, and return its output."""

    def run(line: str) -> str:
        suite.main([*line.split(), f"--directory={tmp_path}"])
        return capsys.readouterr().out

    return run


@pytest.fixture
def without_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let every figure of Go's client and of the sweep be 1."""

    def measured(found: list[servers.Server], *_: object) -> list[servers.Server]:
        for server in found:
            server.figures = defaultdict(lambda: [1.0])
        return found

    monkeypatch.setattr(servers, "_compile", lambda tree: None)
    monkeypatch.setattr(Driver, "build", lambda directory, keys: None)
    monkeypatch.setattr(Runner, "measure", lambda own, *_, **__: measured(own.testbed.servers()))
    monkeypatch.setattr(sweep, "measure_rows", measured)


def test_the_manual_lists_exactly_the_benchmarks():
    page = (ROOT / "docs/reference/benchmarks.md").read_text("utf-8")
    assert re.findall(r"^\| `bench.py ([\w-]+)`", page, re.MULTILINE) == list(suite.PUBLISHED)
    assert all(f"`bench.py {name}`" in page for name in suite.BENCHMARKS)


def test_without_a_name_all_published_benchmarks_run(monkeypatch: pytest.MonkeyPatch):
    runs = []
    for name in suite.PUBLISHED:
        monkeypatch.setitem(suite.PUBLISHED, name, lambda words, name=name: runs.append(name))
    suite.main([])
    assert runs == list(suite.PUBLISHED)


@pytest.mark.usefixtures("without_servers")
@pytest.mark.parametrize(
    ("name", "count"), [("callers", 1), ("realistic", 3), ("failover", 1), ("slowest", 1)]
)
def test_the_tables_of_the_go_client_are_those_of_the_manual(run, name: str, count: int):
    printed = run(name)
    assert f" {platform.python_version()}, built " in printed.splitlines()[0]
    assert len(shapes(printed)) == count
    assert [table for table in shapes(printed) if table not in shapes(MANUAL)] == []


@pytest.mark.usefixtures("without_servers")
def test_the_table_shows_leases_that_only_one_round_has_lost(run, monkeypatch: pytest.MonkeyPatch):
    def measure(runner: Runner, *_: object, real=Runner.measure, **__: object):
        found = real(runner)
        found[-1].figures["failover leases lost"] = [0, 7, 0]
        return found

    monkeypatch.setattr(Runner, "measure", measure)
    assert "| Leases lost in all rounds | 1 | 7 | 1 | 1 |" in run("failover")


def test_each_of_the_slowest_calls_is_a_row_of_the_sweep():
    assert {name for *_, name in slowest.CALLS} <= {row.name for row in sweep.rows()}


def test_the_table_of_bulk_jobs_is_that_of_the_manual(capsys: pytest.CaptureFixture[str]):
    jobs = [job.name for scene in bulk.SCENES for job in scene.jobs]
    results = {(job, size): [[3.0], [size / 10]] for job in jobs for size in (20, 10)}
    assert sorted(jobs) == sorted(bulk.TITLES)
    bulk.print_table(results, ["etcd", "trioetcd"], list(bulk.TITLES), [20, 10])
    printed = capsys.readouterr().out
    assert shapes(printed)[0] in shapes(MANUAL)
    assert "| A list | 3.00 | 2.00 | 1.50 | 3.00 |" in printed


def test_the_ratio_is_that_of_the_rounds(tmp_path: Path):
    """Here the machine becomes faster, and the quotient of the medians would be 0.80."""
    compared = servers.Testbed(tmp_path, {"etcd": "", "trioetcd": ""}, None).servers()
    for server, rounds in zip(compared, ([100, 200, 400], [90, 160, 350]), strict=True):
        server.figures["rate"] = rounds
    assert tables.cells_of(compared, "rate", ".0f") == ["200", "160 (0.88)"]


def test_a_ratio_above_one_means_that_our_client_is_faster(capsys: pytest.CaptureFixture[str]):
    figures = {("Trio", "get"): [1.0, 2.0, 4.0], ("grpcio", "get"): [2.0, 4.0, 4.0]}
    clients.print_table(figures, [("Trio", "grpcio")], ["get"])
    assert "| Trio | grpcio | 2.00 |" in capsys.readouterr().out


@pytest.mark.slow
def test_the_baseline_runs_its_own_source_on_the_same_python(tmp_path: Path):
    parser = servers.new_parser("", "", etcd="none")
    options = parser.parse_args(["--baseline=HEAD", f"--directory={tmp_path}"])
    with servers.open_testbed(options) as testbed:
        assert list(testbed.kinds) == ["HEAD", "trioetcd"]
        command = servers.serve_command(testbed.kinds["HEAD"])
        python = command[: command.index(sys.executable) + 1]
        program = "import trioetcd.wire as wire; print(wire.__file__)"
        found = subprocess.check_output([*python, "-c", program], cwd=tmp_path, text=True)
    assert Path(found).is_relative_to(tmp_path.resolve())


@pytest.mark.realtime
@pytest.mark.parametrize(
    "line",
    [
        "leader-crash --rounds=1",
        "writes --rounds=1 --seconds=0 --clients=2 --contended-seconds=0",
        "increments --rounds=1 --seconds=0.01",
        "clients --rounds=1 --seconds=0.01",
        "sizing --keys=100,200",
    ],
    ids=lambda line: line.split()[0],
)
def test_a_short_run_prints_the_table_of_the_manual(run, line: str):
    [table] = shapes(run(line))
    assert table in shapes(MANUAL)


def test_the_table_of_interfaces_is_that_of_the_manual(run, monkeypatch: pytest.MonkeyPatch):
    def seconds(setting: Setting, tool: Tool) -> float:
        if tool.name == "0.13.0":
            return 4.0
        return 1.0 if tool.is_peer else 2.0

    monkeypatch.setattr(servers, "_compile", lambda tree: None)
    monkeypatch.setattr(servers, "checkout", lambda commit, parent: parent)
    monkeypatch.setattr(interfaces, "JOBS", [job._replace(run=seconds) for job in interfaces.JOBS])
    assert shapes(run("interfaces"))[0] in shapes(MANUAL)
    printed = run("interfaces --baseline=0.13.0")
    assert "| `ctl get` of one key | etcdctl | 1,000 | 2,000 | 0.50 | 0.25 | 0.50 |" in printed


@pytest.mark.realtime
def test_each_kind_of_interface_runs_beside_its_peer(run):
    words = "defrag save status fields json mirror gateway proxy client"
    [(_, _, *rows)] = shapes(run(f"interfaces {words} --keys=200 --rounds=1"))
    assert len(rows) > 20
    assert all(row.endswith("| # | # | # |") for row in rows)


@pytest.mark.realtime
def test_chosen_bulk_jobs_run_on_each_server(run):
    jobs = ["replay", "list-past", "snapshot", "compact-deleted", "revoke", "follow-snapshot"]
    [(_, _, *rows)] = shapes(run(f"bulk {' '.join(jobs)} --keys=200 --etcd=etcd-3.4.23"))
    assert rows == [f"| {bulk.TITLES[job]} | # | # | # |" for job in jobs]


@pytest.mark.realtime
def test_chosen_rows_of_the_sweep_run(run):
    require_program("h2load")
    [(_, _, *rows)] = shapes(run("sweep hash past --rounds=1 --seconds=0 --etcd=none"))
    assert rows == ["| hash of keys | # | # |", "| watch: open, past revision | # | # |"]


@pytest.mark.realtime
def test_a_rebalance_moves_and_stops_only_the_share_of_one_worker(run):
    printed = run("rebalance --partitions=12 --workers=3 --settle=0 --etcd=none")
    assert re.findall(r"\| 12 \| (\w+) \| \S+ \| (\d+) \|", printed) == [
        ("Join", "4"),
        ("Exit", "4"),
    ]
    assert "Partitions stopped by `run_partitioned`: 4 4\n" in printed
