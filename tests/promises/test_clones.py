"""A member that 0.6.0 has stopped because of a clone serves again with all its data."""

from contextlib import closing
from pathlib import Path

import pytest

from tests.interop.processes import READY_SECONDS
from tests.polling import wait_until
from tests.promises.machines import RETRY_SECONDS, Machines, assert_cluster

pytestmark = pytest.mark.realtime


def test_one_forced_startup_brings_the_member_back(sources, tmp_path: Path):
    with closing(Machines(f"trioetcd:{sources['868cae57']}", tmp_path)) as machines:
        production = machines.single_member()
        production.insist("put", "production", "")
        production.stop()
        clone = machines.copy_of(production)
        clone.url = production.url  # for the moment, so that the new member starts at once
        clone.start()
        added = machines.add(clone)
        added.stop()
        clone.kill()
        production.start()
        production.insist("put", "later", "")

        added.ready_line = "serving peer traffic"  # it gets no quorum
        added.start()
        wait_until(
            lambda: "the log is not healed yet" in "".join(production.log.copy()),
            READY_SECONDS,
            lambda: production.failed("has not given way"),
            interval=RETRY_SECONDS,
        )
        added.kill()
        production.kill()

        production.kind = "trioetcd"
        production.start_forced()
        production.restart()
        assert_cluster([production], "production", "later")
