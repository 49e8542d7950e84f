"""Sends a replica the entries that the leader has dropped from memory, but still has on disk.

A leader keeps no entries for a replica, not even while it sends a snapshot.  So under load the
entries after a large snapshot are gone when it arrives, and one snapshot would follow the other.
Raft needs no part in this: the entries are committed, and it resumes by itself once the replica
has acknowledged the beginning of the log in memory.

The replica's replies go to raft as usual.  So this module learns of them by polling raft's `match`,
the last index that the replica is known to have.
"""

from collections.abc import Generator, Iterator
from contextlib import closing, suppress
from enum import Enum, auto

import trio
from google.protobuf.message import DecodeError

from trioetcd.actors.kernel import Executor
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.types import Entry, Message, MessageType, NodeID
from trioetcd.actors.wal.disk import Disk
from trioetcd.actors.wal.segments import LogCorrupt
from trioetcd.actors.wal.tail import committed_entries
from trioetcd.server.peer.link import PeerLink
from trioetcd.server.peer.snapshot_turns import Pause
from trioetcd.server.peer.snapshots import PAUSE_FACTOR

MIN_ENTRIES = 20_000  # that are sent instead of a snapshot, however small the database is
ENTRY_BYTES = 256  # of a snapshot that take as long as one entry, roughly
WINDOW = 4  # slices of the log that are sent ahead of the acknowledgements
POLL_SECONDS = 0.01  # between looks at the replica's progress


class _Outcome(Enum):
    """How an attempt with entries has ended.  Only the last one calls for the snapshot."""

    SENT = auto()
    OUTDATED = auto()  # the replica needs other entries, or this member no longer leads it
    TOO_SLOW = auto()  # an acknowledgement is overdue; raft will ask again
    NEEDS_SNAPSHOT = auto()  # the entries are missing or too many, or the replica has no room


class _Missing(Exception):
    """The log on disk lacks entries that the replica needs."""


class CatchUp:
    def __init__(self, core: Raft, disk: Disk, directory: str, executor: Executor) -> None:
        self._core = core
        self._disk = disk
        self._directory = directory
        self._executor = executor
        self._turn = trio.StrictFIFOLock()

    def is_outdated(self, link: PeerLink, term: int) -> bool:
        """Whether the snapshot that raft has asked for in this term is of no use any more."""
        return self._match_if_behind(link, term) is None

    async def replaces_snapshot(self, link: PeerLink, term: int, pause: Pause) -> bool:
        """Try entries instead of the snapshot that raft has asked for; False if it is needed."""
        return await self._attempt(link, term, pause) is not _Outcome.NEEDS_SNAPSHOT

    async def _attempt(self, link: PeerLink, term: int, pause: Pause) -> _Outcome:
        core, log = self._core, self._core.log
        match = self._match_if_behind(link, term)
        if match is None:
            return _Outcome.OUTDATED
        limit = max(MIN_ENTRIES, core.config.snapshot_bytes() // ENTRY_BYTES)
        if not match or log.applied - match > limit or not core.status().peers[link.peer].has_room:
            return _Outcome.NEEDS_SNAPSHOT
        with (
            suppress(_Missing, LogCorrupt, DecodeError, OSError),  # a segment may vanish meanwhile
            closing(self._appends(link.peer, term, match)) as appends,
        ):
            return await self._send(link, term, match, appends, pause)
        return _Outcome.NEEDS_SNAPSHOT

    def _appends(self, replica: NodeID, term: int, match: int) -> Generator[Message]:
        """Read the entries after `match`, a message for each slice of the log.  Blocks.

        Slices before them give messages without entries.  Raises _Missing.
        """
        before: Entry | None = None  # the entry that the next message follows
        # Without a last entry, the log is read to its end, which moves on meanwhile.
        reading = committed_entries(self._disk, self._directory, match, last=0, last_term=0)
        with closing(reading) as slices:
            for found in slices:
                append, entries = Message(MessageType.APPEND, replica, self._core.id, term), found
                if found and before is None and found[0].index == match:
                    before, *entries = found
                if entries:
                    if before is None or entries[-1].index != before.index + len(entries):
                        raise _Missing
                    append.index, append.log_term = before.index, before.term
                    append.entries, append.commit = entries, entries[-1].index
                    before = entries[-1]
                yield append

    async def _send(
        self, link: PeerLink, term: int, match: int, appends: Iterator[Message], pause: Pause
    ) -> _Outcome:
        """Send the entries after `match`.

        One replica is served at a time: with equal shares, none would reach the end of a growing
        log.  It gives up its turn when its window is full, so a slow one delays no other.
        """
        # The last index of each message.  Another may be sent while the replica's `match` is among
        # the last WINDOW, so the list begins with that many.
        sent = [match] * WINDOW
        has_more = True
        while has_more:
            outcome = await self._wait_for(link, term, sent, sent[-WINDOW])
            if outcome is not _Outcome.SENT:
                return outcome
            async with self._turn:
                while has_more and self._match_if_behind(link, term) in sent[-WINDOW:]:
                    await pause()
                    has_more = await self._send_next(link, appends, sent)
        outcome = await self._wait_for(link, term, sent, sent[-1])  # or they would be sent again
        return outcome if sent[-1] > match else _Outcome.NEEDS_SNAPSHOT

    async def _send_next(self, link: PeerLink, appends: Iterator[Message], sent: list[int]) -> bool:
        """Send one slice, and leave the disk to the log for a while; False after the last."""
        began = trio.current_time()
        if (append := await self._executor.run(next, appends, None)) is None:
            return False
        if append.entries:
            link.send(append)
            sent.append(append.commit)
        await trio.sleep(PAUSE_FACTOR * (trio.current_time() - began))
        return True

    async def _wait_for(self, link: PeerLink, term: int, sent: list[int], index: int) -> _Outcome:
        """Wait until the replica has acknowledged `index`, which is one of `sent`."""
        with trio.move_on_after(link.timeouts.request):
            # With another `match`, it was further than the leader knew, and has ignored them.
            while (match := self._match_if_behind(link, term)) is not None and match in sent:
                if match >= index:
                    return _Outcome.SENT
                await trio.sleep(POLL_SECONDS)
            return _Outcome.OUTDATED
        return _Outcome.TOO_SLOW

    def _match_if_behind(self, link: PeerLink, term: int) -> int | None:
        """The replica's last entry; None unless this leader has dropped the next from memory."""
        progress = self._core.status().peers.get(link.peer)
        if progress is None or self._core.leading_term != term or not link.bulk.is_open:
            return None
        return progress.match if progress.match < self._core.log.offset else None
