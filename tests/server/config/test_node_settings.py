"""An embedded member refuses times that cannot work, and says in which unit they are."""

from __future__ import annotations

import pytest

from trioetcd import NodeSettings


@pytest.mark.parametrize(
    "times",
    [
        {"election_timeout": 1000, "heartbeat_interval": 100},
        {"election_timeout": 1000},
        {"election_timeout": 0},
        {"election_timeout": 0.1},
        {"election_timeout": float("nan")},
        {"heartbeat_interval": 0},
        {"heartbeat_interval": -1},
        {"corrupt_check_interval": -1},
    ],
)
def test_a_wrong_time_is_refused_with_its_unit(times):
    with pytest.raises(ValueError, match=f"`({'|'.join(times)})`.* seconds"):
        NodeSettings(**times)


@pytest.mark.parametrize("seconds", [0.3, 50])
def test_times_that_work_are_accepted(seconds):
    assert NodeSettings(election_timeout=seconds).election_timeout == seconds
