"""The file that records how far the log has been synced."""

import random

from trioetcd.actors.wal.log_end import LogEnd, read_end, write_end
from trioetcd.testing.disk import SimulatedDisk


def test_a_recorded_position_survives_a_power_failure():
    disk = SimulatedDisk(random.Random(1))
    for offset in range(1, 20):
        write_end(disk, "/log-end", b"member", LogEnd(1, offset))
        disk.crash()
        assert read_end(disk, "/log-end", b"member") == LogEnd(1, offset)
