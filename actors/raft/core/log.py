"""The in-memory log of one member, from its last compaction on.

It is a list that begins after `offset`:

    compacted | offset+1 ... applied ... committed ... stable ... writing_through ... last_index
                             applied <= applying <= min(safe_commit, stable)
                                                     stable <= writing_through <= last_index

`writing_through` is the last index that was handed out to be written, and `stable` the last one
that is known to be on disk. Several writes may be under way. When a new leader truncates entries
that are still being written, each of those writes is changed to vouch only for what came before the
cut. So a late answer that names an index can never be taken for the entry that has replaced it (the
ABA problem).
Source: Raft thesis §3.5, §3.6; etcd-io/raft log.go, log_unstable.go, doc.go (asynchronous writes).
"""

from bisect import bisect_left, bisect_right
from collections import deque
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from trioetcd.actors.raft.types import Entry, SnapshotMetadata
from trioetcd.wire.support.invariant import InvariantBroken, invariant

ENTRY_BYTES = 200  # memory of an entry besides its data

_new_entry = tuple.__new__  # skips Entry(...), a Python function that costs as much again


@dataclass(slots=True)
class _Write:
    """A write that is under way."""

    receipt: int
    last: int  # entries up to this index are on disk when it is done
    commit: int  # and so is this commit index


class Log:
    """The entries of one member.

    Invariant: entry `i` is `_entries[i - offset - 1]`, up to `last_index`; terms never fall;
    committed entries never change. `_bytes[k]` is the size of the first k entries' data, plus that
    of everything compacted since the start, so that the size of any stretch is one subtraction.
    """

    def __init__(self, start: SnapshotMetadata, entries: Iterable[Entry] = ()) -> None:
        """Load a log that was read from disk: all of it is stable."""
        self._reset(start)
        self.applied = start.index
        self._writing: deque[_Write] = deque()
        self.extend(list(entries))
        self.stable = self.writing_through = self.last_index

    def _reset(self, start: SnapshotMetadata) -> None:
        self.offset = start.index  # the last compacted index
        self._offset_term = start.term
        self._entries: list[Entry] = []
        self.last_index = start.index
        self._bytes = [0]
        self._conf_changes: list[int] = []  # indexes of the changes of configuration
        self.committed = start.index
        # The commit index that may be acted on and sent to others; see `_follow_changes`.
        self.safe_commit = start.index
        self.committed_change = 0  # index of the last change of configuration that is committed
        self._stable_commit = start.index  # the commit index that is on disk
        self.stable = start.index
        self.writing_through = start.index  # the last index that was handed out to be written
        self.applying = start.index  # the last index that was handed out to be applied

    # Contents

    @property
    def last_term(self) -> int:
        return self._entries[-1].term if self._entries else self._offset_term

    def term(self, index: int) -> int | None:
        """Term of the entry at `index`; None if it is compacted or does not exist."""
        position = index - self.offset
        if 0 < position <= len(self._entries):
            return self._entries[position - 1].term
        return self._offset_term if position == 0 else None

    def is_up_to_date(self, index: int, term: int) -> bool:
        """Whether a log that ends with (`index`, `term`) is at least as complete as this one.

        Source: Raft thesis §3.6.1.
        """
        return (term, index) >= (self.last_term, self.last_index)

    def size_bytes(self, after: int, through: int) -> int:
        """Size of the data of the entries in (after, through], in bytes."""
        return self._bytes[through - self.offset] - self._bytes[after - self.offset]

    def memory_bytes(self, after: int, through: int) -> int:
        """Memory that the entries in (after, through] occupy; 0 if there are none."""
        if through <= after:
            return 0
        return self.size_bytes(after, through) + (through - after) * ENTRY_BYTES

    @property
    def unapplied_bytes(self) -> int:
        """Memory of the entries that are committed and not applied yet."""
        return self.memory_bytes(max(self.applied, self.offset), self.committed)

    def entries(self) -> Iterator[Entry]:
        """All entries that are not compacted."""
        return iter(self._entries)

    def slice(self, first: int, last: int, max_bytes: int, max_entries: int) -> list[Entry]:
        """Entries from `first` up to `last`: at least one, and more while they fit both limits."""
        start, end = first - self.offset - 1, last - self.offset
        if end <= start:
            return []
        if end - start > 1:
            limit = self._bytes[start] + max_bytes
            fits = bisect_right(self._bytes, limit, start + 1, end + 1) - 1
            end = min(max(fits, start + 1), start + max_entries)
        return self._entries[start:end]

    def find_conflict_by_term(self, index: int, term: int) -> tuple[int, int]:
        """Return the last (index, term) that is neither after `index` nor of a term after `term`.

        That is the last entry that can match another log of which one entry is known. It lets the
        leader skip whole terms of conflict at once (thesis §3.5, end). The term is 0 if that entry
        is compacted or before the beginning.
        Source: etcd-io/raft log.go (findConflictByTerm).
        """
        if index < self.offset:
            return index, 0
        if self._offset_term > term:
            return self.offset - 1, 0
        position = min(index - self.offset, len(self._entries))
        position = bisect_right(self._entries, term, 0, position, key=_term_of)
        return self.offset + position, self.term(self.offset + position) or 0

    # Appending

    def append_data(self, term: int, datas: Sequence[bytes]) -> None:
        """Append plain data at the end. Hot path of the leader."""
        entries, sizes = self._entries, self._bytes
        index, size = self.last_index, sizes[-1]
        for data in datas:
            index += 1
            size += len(data)
            entries.append(_new_entry(Entry, (0, term, index, data)))
            sizes.append(size)
        self.last_index = index

    def extend(self, entries: Sequence[Entry]) -> None:
        """Append entries that continue the log."""
        if not entries:
            return
        first = entries[0]
        if first.index != self.last_index + 1 or first.term < self.last_term:
            raise InvariantBroken("entries continue the log", {"first": first[:3], "log": self})
        self._entries += entries
        self.last_index += len(entries)
        sizes, size = self._bytes, self._bytes[-1]
        for kind, _, index, data in entries:
            size += len(data)
            sizes.append(size)
            if kind:
                self._conf_changes.append(index)

    def merge(self, index: int, term: int, entries: Sequence[Entry]) -> bool:
        """Append what a leader has after (index, term); returns False if that entry is missing.

        Only conflicting entries are removed, with all that follow them: an old message must not
        shorten the log (thesis §3.5).
        Source: etcd-io/raft log.go (maybeAppend).
        """
        if self.term(index) != term:
            return False
        if index != self.last_index:
            for position, entry in enumerate(entries):
                if self.term(entry.index) != entry.term:
                    self._truncate(entry.index)
                    entries = entries[position:]
                    break
            else:
                return True
        self.extend(entries)
        return True

    def _truncate(self, index: int) -> None:
        """Remove the entry at `index` and all after it, if they exist."""
        if index > self.last_index:
            return
        invariant(index > self.committed, "what is committed stays", index=index, log=self)
        keep = index - self.offset - 1
        del self._entries[keep:]
        self.last_index = index - 1
        del self._bytes[keep + 1 :]
        del self._conf_changes[bisect_left(self._conf_changes, index) :]
        self.stable = min(self.stable, index - 1)
        self.writing_through = min(self.writing_through, index - 1)
        for write in self._writing:
            write.last = min(write.last, index - 1)

    # Writing

    @property
    def oldest_write(self) -> int:
        """Receipt of the write that has been under way for longest; 0 if there is none."""
        return self._writing[0].receipt if self._writing else 0

    def begin_write(self, receipt: int) -> list[Entry]:
        """Return the entries that no write has yet; `end_writes(receipt)` makes them stable."""
        entries = self._entries[self.writing_through - self.offset :]
        self.writing_through = self.last_index
        self._writing.append(_Write(receipt, self.writing_through, self.committed))
        return entries

    def end_writes(self, receipt: int) -> None:
        """Record that every write up to this receipt is durable."""
        while self._writing and self._writing[0].receipt <= receipt:
            write = self._writing.popleft()
            if write.last > self.stable:
                self.stable = write.last
            if write.commit > self._stable_commit:
                self._stable_commit = write.commit
        if self.safe_commit < self.committed:
            self._follow_changes()

    # Committing and applying

    def commit_to(self, index: int) -> None:
        """Raise the commit index, unless it is that high already."""
        if index <= self.committed:
            return
        if index > self.last_index:
            why = "what is committed is in this log: was it cut short, or lost?"
            raise InvariantBroken(why, {"index": index, "log": self})
        self.committed = self.safe_commit = index
        if self._conf_changes and self._conf_changes[-1] > self._stable_commit:
            self._follow_changes()

    def _follow_changes(self) -> None:
        """Set `committed_change` and `safe_commit` where changes of configuration are recent.

        `safe_commit` is `committed`, except that a change waits until a commit index that covers it
        is on disk. Otherwise a crash could bring back a member in the old configuration, which
        needs the vote of a member that the others have removed for good, because they know the
        change to be committed.
        """
        changes = self._conf_changes
        safe = bisect_right(changes, self._stable_commit)
        committed = bisect_right(changes, self.committed)
        if committed:
            self.committed_change = changes[committed - 1]
        self.safe_commit = changes[safe] - 1 if safe < committed else self.committed

    def begin_apply(self, max_bytes: int) -> list[Entry]:
        """Return the committed entries to apply next. All of them are on disk.

        At most about `max_bytes` are handed out and not yet `applied_to`; none while a snapshot
        waits to be installed.
        """
        if self.applying >= self.committed:
            return []
        last = min(self.safe_commit, self.stable)
        if self.applying >= last or self.applied < self.offset:
            return []
        capacity = max_bytes - self.size_bytes(self.applied, self.applying)
        if capacity <= 0:
            return []
        entries = self.slice(self.applying + 1, last, capacity, len(self._entries))
        self.applying += len(entries)
        return entries

    def start_from(self, committed: int, applied: int) -> None:
        """Set the commit index and the applied index that were read from disk.

        The commit index is at least `applied`, and at least the last change of configuration but
        one: a leader appends a change only after it has applied the one before. Without that, a
        crash that kept the entries and lost the commit index could bring back a member two
        configurations behind, whose quorum need not overlap that of the others.
        """
        changes = self._conf_changes
        self.commit_to(max(committed, applied, changes[-2] if len(changes) > 1 else 0))
        self._stable_commit = self.safe_commit = self.committed
        self.applied = self.applying = max(applied, self.offset)

    def applied_to(self, index: int) -> None:
        """Record that everything through `index` is applied; a lower index changes nothing."""
        if index > self.applying and index > self.offset:
            why = "only what was handed out is applied"
            raise InvariantBroken(why, {"index": index, "log": self})
        if index > self.applied:
            self.applied = index

    # Compaction and snapshots

    def compact(self, index: int) -> None:
        """Drop the entries through `index`, which must be applied."""
        invariant(index <= self.applied, "only what is applied is compacted", index=index)
        term = self.term(index)
        if index <= self.offset or term is None:
            return
        gone = index - self.offset
        del self._entries[:gone]
        del self._bytes[:gone]
        del self._conf_changes[: bisect_right(self._conf_changes, index)]
        self.offset, self._offset_term = index, term

    def apply_from(self, index: int) -> None:
        """Begin the log after a stable entry, whose snapshot is about to be installed."""
        self.commit_to(index)
        self.applied = self.applying = index
        self.compact(index)
        self.applied = index - 1  # below `offset`, so nothing is handed out until it is installed

    def start_of_recent(self, max_bytes: int) -> int:
        """The lowest index after which the applied entries occupy at most `max_bytes`."""
        indexes = range(self.offset, self.applied + 1)

        def fits(index: int) -> bool:
            return self.memory_bytes(index, self.applied) <= max_bytes

        return indexes[bisect_left(indexes, True, key=fits)]

    def restore(self, snapshot: SnapshotMetadata) -> None:
        """Restart the log after a leader's snapshot.

        Its entries are dropped, and writes that are under way make none of the new ones stable.
        """
        invariant(snapshot.index > self.committed, "snapshots go forward", log=self)
        for write in self._writing:
            write.last = 0
        self._reset(snapshot)

    def __repr__(self) -> str:
        return (
            f"Log(offset={self.offset}, applied={self.applied}, applying={self.applying}, "
            f"committed={self.committed}, stable={self.stable}, last={self.last_index})"
        )


def _term_of(entry: Entry) -> int:
    return entry.term
