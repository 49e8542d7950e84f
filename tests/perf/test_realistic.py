"""`scripts/bench.py realistic` parses its loads, and prints ratios to the first server."""

import re
import socket
import time
from pathlib import Path

import pytest

from scripts.bench.realistic import compare, tables
from scripts.bench.realistic.deployment import relaying
from scripts.bench.realistic.driver import Load
from scripts.bench.servers import Server
from tests.free_port import free_port


@pytest.mark.parametrize(
    "text", ["locks", "ycsb-a@300", "puts:user", "puts@50:user", "gets:own", "gets@9:300:own:user"]
)
def test_a_load_is_shown_as_it_is_typed(text: str):
    assert str(Load.parse(text)) == text


def test_a_load_can_have_thousands_of_callers_with_a_client_each():
    assert Load.parse("locks:3000:own") == Load("locks", callers=3000, has_own_clients=True)


@pytest.mark.parametrize("text", ["gets:own:300", "gets:many", "gets@", "herd@10"])
def test_a_malformed_load_is_refused(text: str):
    with pytest.raises(SystemExit):
        compare.parse_arguments([text])


def test_an_unknown_workload_is_refused(capsys: pytest.CaptureFixture[str]):
    with pytest.raises(SystemExit):
        compare.parse_arguments(["ycsb-z"])
    assert "there is no workload ycsb-z" in capsys.readouterr().err


def test_too_few_keys_are_refused(capsys: pytest.CaptureFixture[str]):
    with pytest.raises(SystemExit):
        compare.parse_arguments(["--keys=5999"])
    assert "--keys must be at least 6000" in capsys.readouterr().err


@pytest.mark.parametrize(
    "arguments", ["failover", "--members=2 failover-leader", "--members=3 failover@10"]
)
def test_a_failover_needs_a_surviving_majority_and_has_its_own_rate(arguments, capsys):
    with pytest.raises(SystemExit):
        compare.parse_arguments(arguments.split())
    assert "needs --members 3 or more, and no rate or user" in capsys.readouterr().err


def test_the_table_shows_leases_that_only_one_round_has_lost():
    load, servers = Load("failover"), [Server("go", [], Path()), Server("ours", [], Path())]
    others = dict.fromkeys(["caught up", "cpu time", "memory", "get median", "get p99"], 1.0)
    for server, rounds in zip(servers, [(0, 0, 0), (0, 7, 0)], strict=True):
        for lost in rounds:
            compare.note(server, load, {**others, "leases lost": lost})
    assert "| failover | Leases lost in all rounds | 0 | 7 |" in tables.table(servers, [load])


def test_the_go_program_has_exactly_the_known_workloads():
    source = Path(compare.__file__).with_name("workloads.go").read_text()
    assert set(re.findall(r'^\t"([a-z-]+)": ', source, re.MULTILINE)) == set(compare.KNOWN)


def test_the_table_has_medians_and_the_ratios_of_the_rounds():
    loads = [Load("puts"), Load("puts", has_user=True), Load("locks", 300)]
    servers = [Server("go", [], Path()), Server("ours", [], Path())]
    for server, speed in zip(servers, (1, 2), strict=True):
        for rate in (1000, 3000, 2000):
            compare.note(server, loads[0], {"rate": speed * rate})
            compare.note(server, loads[1], {"rate": 0.9 * rate})
        compare.note(server, loads[2], {"cpu": speed / 4, "all median": 0.001, "all p99": 0.004})
    assert list(tables.table(servers, loads)) == [
        "| Load | Figure | go | ours |",
        "|---|---|---|---|",
        "| puts | Operations a second | 2,000 | 4,000 (2.00) |",
        "| puts:user | Operations a second | 1,800 | 1,800 (1.00) |",
        "| puts:user | Share of the rate without users | 0.90 | 0.45 |",
        "| locks@300 | CPU, % of a core | 25.0 | 50.0 (2.00) |",
        "| locks@300 | Median, ms | 1.00 | 1.00 (1.00) |",
        "| locks@300 | 99th percentile, ms | 4.00 | 4.00 (1.00) |",
    ]


@pytest.mark.parametrize(
    ("arguments", "delays"),
    [
        ([], [(0, 0)]),
        (["--deployments=zones,regions,loopback"], [(2, 2), (30, 2), (0, 0)]),
        (["--round-trip=10"], [(10, 0)]),
        (["--deployments=zones", "--sync-delay=0.5"], [(2, 2), (0, 0.5)]),
    ],
)
def test_deployments_are_chosen_by_name_or_by_their_delays(arguments, delays):
    chosen = compare.parse_arguments(arguments).deployments
    assert [(one.round_trip, one.sync_delay) for one in chosen] == delays


@pytest.mark.slow
def test_the_relay_passes_all_bytes_and_the_end_after_the_round_trip(tmp_path: Path):
    sent, port = bytes(range(256)) * 100, free_port()
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        relaying({port: listener.getsockname()[1]}, 100, tmp_path),
        socket.create_connection(("127.0.0.1", port)) as client,
    ):
        began = time.monotonic()
        client.sendall(sent)
        with listener.accept()[0] as server:
            server.sendall(server.recv(len(sent), socket.MSG_WAITALL))
        assert client.recv(len(sent) + 1, socket.MSG_WAITALL) == sent
        assert time.monotonic() - began >= 0.1


def test_shared_and_own_clients_run_in_the_same_rounds():
    shared, more, own = map(Load.parse, ("gets:300", "gets:3000", "gets:300:own"))
    assert compare.side_by_side([shared, more, own]) == [[shared, own], [more]]


def test_loads_with_and_without_a_user_run_in_the_same_rounds():
    loads = [Load.parse(text) for text in ("idle", "puts", "puts@10", "locks", "puts:user")]
    groups = [[str(load) for load in group] for group in compare.side_by_side(loads)]
    assert groups == [["puts", "puts:user"], ["puts@10"], ["locks"]]
