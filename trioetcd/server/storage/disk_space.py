"""Disk space: passes the figures of `DiskMeter` to `DiskPolicy`, and says what still fits.

The disks are measured every second, after each commit, and after each MiB that a follower appends.
"""

from collections.abc import Callable, Sequence

from trioetcd.actors.raft.types import Entry, data_bytes
from trioetcd.server.storage.disk_meter import DiskMeter
from trioetcd.server.storage.disk_policy import (
    UNLIMITED,
    Decision,
    DiskPolicy,
    Peers,
    Report,
    lack_of_room,
    second_database_room,
)
from trioetcd.server.storage.storage import Storage

MEASURED_BYTES = 1 << 20  # that a follower appends between two measurements
FULL_BYTES = 1 << 20  # a write that has failed with less than this to spare has met a full disk


class DiskSpace:
    """The space on one member's disks; the backend's `Room`."""

    def __init__(
        self,
        meter: DiskMeter,
        storage: Storage,
        policy: DiskPolicy,
        *,
        peers: Callable[[], Peers],
        proposed_bytes: Callable[[], int],
        on_change: Callable[[], None],
    ) -> None:
        """`proposed_bytes` returns the size of the writes that wait for their results.

        `on_change` is called when there is something to do or to report; it must only notify.
        """
        self.meter = meter
        self._directory = storage.snapshot_directory
        self._wal = storage.log_writer
        self._rows = storage.backend
        self._peers = peers
        self._proposed_bytes = proposed_bytes
        self._on_change = on_change
        self._bytes_until_check = 0  # that a follower may still append
        self.policy = policy
        self.decision = Decision()

    # -- Decisions

    def check(self) -> Decision:
        """Measure and decide."""
        before, level = self.decision, self.policy.report.level
        applied = self._rows.applied_index
        after = self.policy.step(
            self.meter.usage(), self._peers(), self._wal.written_bytes, applied
        )
        self.decision, self._bytes_until_check = after, MEASURED_BYTES
        if _actions(before) != _actions(after) or level != self.policy.report.level:
            self._on_change()
        return after

    def heard(self, peer: int, report: Report) -> None:
        self.policy.heard(peer, report, self._wal.written_bytes)

    def room(self) -> int:
        """The bytes that this member's clients may still write."""
        return self.check().allowance - self._proposed_bytes()

    def has_room_for(self, entries: Sequence[Entry]) -> bool:
        """Whether a follower may append these entries."""
        self._bytes_until_check -= data_bytes(entries)
        return not (self.check() if self._bytes_until_check < 0 else self.decision).is_aside

    # -- A second database

    def admit_snapshot(self, index: int, size: int) -> str:
        """Why the snapshot at `index` does not fit; empty if it does.  `size` 0: unknown."""
        self.policy.snapshot_announced(index, size, self._second_database_room())
        self.check()
        return self.lack_of_room("a snapshot", max(size, MEASURED_BYTES))

    def lack_of_room(self, what: str, size: int) -> str:
        """Why `size` more bytes of a second database do not fit; empty if they do.  Any thread."""
        return lack_of_room(what, self._directory, size, self._second_database_room())

    def fits_next_to_reserve(self, size: int) -> bool:
        """Whether the member would still have room for writes with `size` bytes less."""
        usage = self.meter.usage()
        # Another file cannot use the free pages in the database.
        return usage is None or size < usage._replace(free_pages=0).room().data

    def _second_database_room(self) -> int:
        data = self.meter.data_space()
        return UNLIMITED if data is None else second_database_room(data)

    def is_full(self, size: int) -> bool:
        """Whether the database's disk cannot take `size` bytes."""
        self.check()  # the caller's commit has failed, and only one that succeeds causes a check
        data = self.meter.data_space()
        return data is not None and data.free < size + FULL_BYTES


def _actions(decision: Decision) -> tuple[object, ...]:
    """A decision without its figures, which change with every write."""
    return decision.is_aside, decision.allowance > 0, decision.alarm, decision.asks_peers
