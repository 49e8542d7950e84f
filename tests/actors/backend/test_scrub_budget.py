"""The scrub takes a small share of a member's time, however large the database is."""

import pytest

from trioetcd.actors.backend.actor import MIN_SCRUB_PAUSE, SCRUB_SECONDS, scrub_pause


@pytest.mark.parametrize("step", [0.0, 0.0001, 0.001, SCRUB_SECONDS])
def test_a_step_takes_less_than_a_three_hundredth_of_the_time(step: float):
    assert scrub_pause(step) >= max(300 * step, MIN_SCRUB_PAUSE)


def test_a_step_that_has_waited_for_the_disk_does_not_stop_the_scrub():
    assert scrub_pause(60.0) == scrub_pause(SCRUB_SECONDS) < 2
