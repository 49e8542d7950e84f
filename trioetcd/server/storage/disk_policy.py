"""Disk policy: what a member does when its own disk, or that of others, is nearly full.

Pure: `disk_space.py` passes in the measurements, and `duties/monitor.py` carries out the decision.

A member's *room* is what clients can write before only a margin is left, which it needs to delete
and compact.  Free pages in the database count as room, so a compaction ends a shortage.  With
--reserve-defrag-space, a copy of the database has to fit, too.  A member without room is *short*:

    the other voters with room    a short member                       clients' writes
    are a majority                steps aside: it writes nothing       continue at the others
    are no majority               writes deletions into its margin     are refused, with NOSPACE

Stepping aside is safe whatever the members believe of each other: to raft it is a lost message.
"""

from collections.abc import Collection
from enum import IntEnum
from typing import NamedTuple

from trioetcd.actors.raft.types import NodeID
from trioetcd.actors.wal.disk import Space
from trioetcd.actors.wal.segments import SEGMENT_BYTES
from trioetcd.wire.go import show_size

MARGIN_PART, MAX_MARGIN_BYTES = 16, 16 << 20  # the margin is this part of a disk, up to the limit
LOG_MARGIN_BYTES = 4 << 20  # of the log's space, kept for deletions
LOG_FLOOR_BYTES = 1 << 20  # of that space, below which nothing more is appended
CATCH_UP_BYTES = 8 << 20  # of its margin, what a member that is behind spends to catch up
SHORT_BYTES = 2 << 20  # a member with less room is short; no request is larger by default
RESUME_BYTES = 4 << 20  # and stays short until it has this much
TIGHT_BYTES = 128 << 20  # with less room, members exchange reports: a second or two of writes
MAX_WAITING_BYTES = 64 << 20  # of changes that wait in memory for space on a full disk
UNLIMITED = 1 << 62


class Rooms(NamedTuple):
    """The bytes that may still be written by the disk of the database, and by that of the log."""

    data: int
    wal: int


class Usage(NamedTuple):
    """The disks of a member, and what it keeps there; in bytes."""

    data: Space
    wal: Space
    copy: int  # kept free for a defragmentation
    unwritten: int  # entries and applied changes that the database has yet to get
    segment_left: int  # preallocated for the log
    log_surplus: int  # obsolete segments, less what the last segment has yet to allocate
    size: int = 0  # of the database's file
    free_pages: int = 0  # in that file, if new rows can use them
    tombstones: int = 0  # that deleting all keys would write

    @property
    def is_shared(self) -> bool:
        return self.data.device == self.wal.device

    @property
    def copy_slack(self) -> int:
        """What is free for the database next to a copy and one segment; negative if none fits."""
        return self.data.free + self.log_surplus * self.is_shared - self.copy

    def room(self) -> Rooms:
        data = self.copy_slack - margin(self.data) - self.tombstones
        data = data // 2 if self.copy else data + self.free_pages  # the copy grows, too
        return Rooms(data - self.unwritten, self.wal.free + self.segment_left - LOG_MARGIN_BYTES)

    def disks(self) -> list[tuple[str, Space, int]]:
        """Each file system with its room, named after the first directory that it holds."""
        data, wal = self.room()
        if self.is_shared:
            return [("data", self.data, min(data, wal))]
        return [("data", self.data, data), ("wal", self.wal, wal)]

    @property
    def is_exhausted(self) -> bool:
        """Whether not even deletions can be stored.

        A disk without a free byte is not exhausted at once: the segment is preallocated, and the
        database's changes wait in memory.
        """
        is_log_full = self.wal.free + self.segment_left < LOG_FLOOR_BYTES
        return is_log_full or self.unwritten - self.data.free - self.free_pages > MAX_WAITING_BYTES


def margin(space: Space) -> int:
    return min(space.size // MARGIN_PART, MAX_MARGIN_BYTES)


def second_database_room(data: Space) -> int:
    """The size of the largest database that may be written next to the one in use."""
    return max(data.free - margin(data) // 2, 0)


def lack_of_room(what: str, directory: str, needed: int, room: int) -> str:
    """Why `what` cannot begin, for an error or a log line; empty if it can."""
    if needed <= room:
        return ""
    return (
        f"no space left on device for {what}: it needs {show_size(needed - room)} more on the "
        f"disk of {directory}"
    )


def lack_of_room_to_join(
    data: Space, wal: Space, size: int, *, has_log: bool, keeps_copy: bool
) -> int:
    """The bytes that a new member lacks to hold a database of `size` and have room; 0 if none."""
    segment = 0 if has_log else SEGMENT_BYTES
    needed = size * (2 if keeps_copy else 1) + margin(data) + 2 * RESUME_BYTES
    if data.device == wal.device:
        return max(needed + segment - data.free, 0)
    return max(needed - data.free, 0) + max(segment - wal.free, 0)


class SpaceLevel(IntEnum):
    """Whether a member has enough disk space."""

    ROOMY = 0
    SHORT = 1
    BEHIND = 2  # short, and has stepped aside since it last had room


class Report(NamedTuple):
    """What a member tells the others.  One that tells nothing is taken to have room.

    That holds for etcd, which raises an alarm of its own.
    """

    level: SpaceLevel = SpaceLevel.ROOMY
    room: int = UNLIMITED


class Peers(NamedTuple):
    """The cluster as a member sees it."""

    voters: Collection[NodeID]
    connected: Collection[NodeID]  # other members
    leader: NodeID
    has_alarm: bool  # NOSPACE is raised for disks


class Decision(NamedTuple):
    is_aside: bool = False  # append nothing, do not lead, refuse clients
    snapshot_room: int = 0  # while aside: a snapshot of fewer bytes fits, and ends the shortage
    allowance: int = UNLIMITED  # bytes that clients may write until no majority has room
    alarm: bool | None = None  # raise or clear the alarm; None: leave it as it is
    asks_peers: bool = False  # exchange reports


class _Snapshot(NamedTuple):
    log_index: int
    size: int


_NO_SNAPSHOT = _Snapshot(0, 0)


class DiskPolicy:
    """The decisions of one member.  Its clock is `written`, the bytes appended to its log.

    All members write the same entries, so the others may have filled up in the very moment in
    which this member becomes short.  It therefore steps aside in favour of the others, or changes
    the alarm, only once it has *asked*: it has exchanged reports since it became short, and since
    the last step in which no exchange was needed.
    """

    def __init__(self, own: NodeID) -> None:
        self._own = own
        self._reports: dict[NodeID, tuple[Report, int]] = {}  # with `written` at their arrival
        self._has_asked = False
        self._aside_at: int | None = None  # `written` when it first stepped aside in this shortage
        self._unfit_snapshot = _NO_SNAPSHOT  # the last that was announced, if it did not fit
        self.report = Report()

    def members_behind(self) -> set[NodeID]:
        """The members, this one included, that cannot be relied on to append entries."""
        reports = {peer: report for peer, (report, _) in self._reports.items()}
        reports[self._own] = self.report
        return {member for member, one in reports.items() if one.level is SpaceLevel.BEHIND}

    def heard(self, peer: NodeID, report: Report, written: int) -> None:
        """Record another member's report."""
        self._reports[peer] = report, written

    def asked(self, told: SpaceLevel) -> None:
        """Record that every connected member was told a level, and had the time to respond."""
        self._has_asked |= told is self.report.level

    def snapshot_announced(self, index: int, size: int, room: int) -> None:
        """A member that needs a snapshot is short while it has no room for that."""
        self._unfit_snapshot = _Snapshot(index, size) if size > room else _NO_SNAPSHOT

    def step(self, usage: Usage | None, peers: Peers, written: int, applied: int) -> Decision:
        """Decide.  `usage` is None if the disks have no limit."""
        snapshot = self._unfit_snapshot
        awaited_bytes = snapshot.size if applied < snapshot.log_index else 0
        is_stuck = usage is not None and awaited_bytes > second_database_room(usage.data)
        own = self._own_report(usage, is_stuck)
        others = self._others(peers, written)
        asks = peers.has_alarm or any(one.room < TIGHT_BYTES for one in (own, *others.values()))
        had_room = self.report.level is SpaceLevel.ROOMY
        has_become_short = had_room and own.level is not SpaceLevel.ROOMY
        self._has_asked &= asks and not has_become_short
        voting = [report for peer, report in others.items() if peer in peers.voters]
        quorum = len(peers.voters) // 2 + 1
        is_aside, snapshot_room = False, 0
        if usage is None or own.level is SpaceLevel.ROOMY:
            self._aside_at = None
        elif is_aside := is_stuck or self._steps_aside(usage, peers, voting, quorum, written):
            self._aside_at = written if self._aside_at is None else self._aside_at
            own = own._replace(level=SpaceLevel.BEHIND)
            snapshot_room = _curing_snapshot(usage, is_awaited=awaited_bytes > 0)
        self.report = own
        if self._own in peers.voters:
            voting.append(own)
        # Clients may write what the roomiest quorum can take.  If fewer voters are connected than a
        # quorum needs, writes are refused for lack of space only if one of them is short.
        rooms = sorted((one.room for one in voting if one.level is SpaceLevel.ROOMY), reverse=True)
        is_refusing = len(rooms) < min(quorum, len(voting))
        allowance = 0 if is_refusing else min(rooms[:quorum], default=UNLIMITED)
        changes_alarm = is_refusing != peers.has_alarm and not is_aside and self._owns_alarm(peers)
        alarm = is_refusing if changes_alarm else None
        return Decision(is_aside, snapshot_room, allowance, alarm, asks_peers=asks)

    def _own_report(self, usage: Usage | None, is_stuck: bool) -> Report:
        """`is_stuck`: it needs a snapshot that does not fit."""
        if usage is None:
            return Report()
        room, level = min(usage.room()), self.report.level
        if is_stuck:
            room = min(room, 0)
        if room >= (SHORT_BYTES if level is SpaceLevel.ROOMY else RESUME_BYTES):
            return Report(SpaceLevel.ROOMY, room)
        return Report(max(level, SpaceLevel.SHORT), room)

    def _others(self, peers: Peers, written: int) -> dict[NodeID, Report]:
        """The connected members' reports, less what was written since.  Others are forgotten."""
        self._reports = {
            peer: one for peer, one in self._reports.items() if peer in peers.connected
        }
        others = dict.fromkeys(peers.connected, Report())
        for peer, (report, written_then) in self._reports.items():
            others[peer] = report._replace(room=report.room - (written - written_then))
        return others

    def _steps_aside(
        self, usage: Usage, peers: Peers, others: list[Report], quorum: int, written: int
    ) -> bool:
        """Whether this member, which is short, stops writing.  `others` are the other voters."""
        if usage.is_exhausted or self._own not in peers.voters:
            return True
        if sum(one.level is SpaceLevel.ROOMY for one in others) >= quorum:
            return self._has_asked  # the others may have filled up in the same moment
        if self._aside_at is None or written - self._aside_at <= CATCH_UP_BYTES:
            return False
        # It has missed more than it can make up.  It goes on only if nothing commits without it.
        is_needed = sum(one.level is not SpaceLevel.BEHIND for one in others) < quorum
        return not is_needed or second_database_room(usage.data) <= usage.unwritten

    def _owns_alarm(self, peers: Peers) -> bool:
        """The leader raises and clears the alarm, unless it sends no reports, as with etcd."""
        if peers.leader == self._own:
            return self._has_asked or not peers.connected
        is_unaware = peers.leader in peers.connected and peers.leader not in self._reports
        return self._has_asked and is_unaware


def _curing_snapshot(usage: Usage, *, is_awaited: bool) -> int:
    """The size below which a snapshot fits, and leaves the member with room.

    A member that is aside cannot apply the deletions that would give it room.  So it replaces its
    database once the leader's has become small enough.
    """
    fitting = second_database_room(usage.data)
    if is_awaited:
        return fitting
    # What is free once the present database is gone, less the margin and some room to resume with.
    left = usage.copy_slack + usage.copy + usage.size - margin(usage.data) - 4 * RESUME_BYTES
    # Each snapshot must shrink the file, or one would follow the other if the log's disk is full.
    return max(min(fitting, left // 2 if usage.copy else left, usage.size * 7 // 8), 0)
