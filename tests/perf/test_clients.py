"""`scripts/bench.py clients` runs every client, and prints each ratio the right way round."""

import pytest

from scripts.bench.clients import rebalance, writes
from scripts.bench.clients.compare import Load, Row, main, report, rows


def test_a_ratio_above_one_means_that_ours_is_faster():
    figures = {
        Load("blocking", "get", 1): [(100.0, 50.0), (200.0, 70.0), (400.0, 90.0)],
        Load("grpcio", "get", 1): [(200.0, 10.0), (400.0, 20.0), (400.0, 30.0)],
    }
    line = report(Row("get", "blocking", "grpcio"), figures, baseline="")
    assert line.split() == ["get", "blocking", "200", "70", "grpcio", "400", "20", "2.00"]


@pytest.mark.slow
@pytest.mark.realtime
def test_every_row_is_measured(capsys):
    main(["--rounds=1", "--seconds=0.01"])
    lines = capsys.readouterr().out.splitlines()[2:]
    assert len(lines) == len(rows(["get", "put", "watch event"]))
    assert all(float(line.split()[-1]) > 0 for line in lines)


@pytest.mark.slow
@pytest.mark.realtime
def test_each_everyday_write_is_measured_beside_its_transaction(capsys, tmp_path):
    brief = ["--rounds=1", "--seconds=0", "--clients=2", "--contended-seconds=0"]
    writes.main([*brief, f"--directory={tmp_path}"])
    _, *pairs, ours, by_hand = capsys.readouterr().out.splitlines()
    assert len(pairs) == 5
    assert all(float(line.split()[-1]) > 0 for line in pairs)
    assert ours.startswith("2 clients, increment")
    assert by_hand.startswith("2 clients, by hand")


@pytest.mark.slow
@pytest.mark.realtime
def test_a_rebalance_moves_and_stops_only_the_share_of_one_worker(capsys, tmp_path):
    brief = ["--partitions=12", "--workers=3", "--settle=0", "--only=trioetcd"]
    rebalance.main([*brief, f"--directory={tmp_path}"])
    table = [line.split() for line in capsys.readouterr().out.splitlines()[2:]]
    assert [(row[2], *row[4:]) for row in table] == [("join", "4", "4"), ("exit", "4", "4")]
