"""An archive: a destination and its key.  Reads the files of a history and checks them.

Everything blocks, and raises BackupError.  A cluster may be writing to the archive meanwhile.
"""

from __future__ import annotations

import os
from bisect import bisect_left
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from hashlib import sha256
from itertools import pairwise

from trioetcd.actors.backup.archived_times import ArchivedTimes, Stamped
from trioetcd.actors.backup.chain import Chain, histories_in, read_chain
from trioetcd.actors.backup.destination import (
    BackupError,
    Destination,
    Directory,
    FileMissing,
)
from trioetcd.actors.backup.encryption import Key, read_key
from trioetcd.actors.backup.layout import (
    LAYOUT,
    LOG,
    SNAPSHOT,
    CoverageFile,
    File,
    History,
    Position,
    is_newer_layout,
    parse_history,
)
from trioetcd.actors.backup.location import parse_location
from trioetcd.actors.backup.records import (
    Coverage,
    Damaged,
    Header,
    read_coverage,
    read_records,
    read_snapshot,
)
from trioetcd.actors.backup.s3 import Bucket
from trioetcd.actors.bolt.snapshot_file import DIGEST_BYTES
from trioetcd.actors.mvcc.revision_times import Answer, Bounds, decide
from trioetcd.actors.raft.types import Entry

NEIGHBOURS = 2  # files on each side of an important one whose times are read, too


class BadFile(BackupError):
    """A file of the archive is damaged or missing."""

    def __init__(self, archive: Archive, history: History, file: File, damage: object = "") -> None:
        state = f"damaged: {damage}" if damage else "missing"
        if file.kind == SNAPSHOT and not damage:
            state += ", or its upload has not finished"
        super().__init__(f"{archive.destination.url}/{history.path(file)} is {state}")
        self.file = file
        self.is_missing = not damage


def open_archive(
    url: str, key_file: str | os.PathLike[str] | None, note: Callable[[str], None] | None = None
) -> Archive:
    """Check the URL and read the key; the destination is not contacted.

    Commands give `note`: they wait for a busy object store, and it gets lines about that.
    """
    bucket, path = parse_location(url)
    key = read_key(key_file) if key_file else None
    return Archive(Bucket(bucket, path, note) if bucket else Directory(path), key)


class Archive:
    def __init__(self, destination: Destination, key: Key | None) -> None:
        self.destination = destination
        self.key = key

    def chains(self, *, skip_newer: bool = False) -> list[Chain]:
        """All histories that have files, the oldest first; at least one.

        `skip_newer` is for users who name a history: others may have a layout of a later release.
        """
        url, folders = self.destination.url, self.destination.folders()
        if not skip_newer and (newer := next(filter(is_newer_layout, folders), None)):
            raise BackupError(
                f"{url}/{newer} has a newer layout than this release reads (v{LAYOUT}): use a "
                "newer trioetcd"
            )
        chains = [read_chain(self.destination, history) for history in histories_in(folders)]
        chains = [chain for chain in chains if chain.stretches]
        if not chains:
            is_inside = parse_history(url.rpartition("/")[2]) is not None
            hint = (
                ", but is one history within an archive: specify its parent folder"
                if is_inside
                else ""
            )
            raise BackupError(f"{url} has no backup{hint}")
        return sorted(chains, key=_began)

    def key_of(self, history: History) -> Key | None:
        """The key that reads a history."""
        if not history.key_id:
            return None
        if self.key is None:
            raise BackupError(f"history {history.id} is encrypted: give --backup-key-file")
        if self.key.id != history.key_id:
            raise BackupError(
                f"wrong key: history {history.id} is encrypted with key {history.key_id}, and the "
                f"key file has key {self.key.id}"
            )
        return self.key

    # -- Files

    @contextmanager
    def naming(self, history: History, file: File) -> Iterator[None]:
        """Raise BadFile for what is wrong with a file."""
        try:
            yield
        except FileMissing as error:
            raise BadFile(self, history, file) from error
        except Damaged as error:
            raise BadFile(self, history, file, error) from error

    def snapshot(self, history: History, file: File) -> Iterator[bytes]:
        """Yield etcd's file in pieces; the caller checks its digest."""
        key = self.key_of(history)
        with self.naming(history, file):
            yield from read_snapshot(self.destination.read(history.path(file)), key)

    def check_snapshot(self, history: History, file: File) -> Iterator[bool]:
        """Read a snapshot, a piece for each item, and compare its digest."""
        digest, tail = sha256(), b""
        for piece in self.snapshot(history, file):
            tail += piece
            digest.update(tail[:-DIGEST_BYTES])
            tail = tail[-DIGEST_BYTES:]
            yield True
        if tail != digest.digest():
            raise BadFile(self, history, file, "its SHA-256 is wrong")

    def coverage(self, history: History, file: CoverageFile) -> Coverage:
        """Raises FileMissing if a later file has replaced it, and Damaged."""
        path = history.path(file)
        try:
            return read_coverage(self.destination.read(path), self.key_of(history))
        except Damaged as error:
            raise Damaged(f"{self.destination.url}/{path} is damaged: {error}") from error

    def last_coverage(self, chain: Chain) -> Coverage | None:
        """The contents of the latest coverage file that can be read."""
        for file in reversed(chain.all_coverage):
            with suppress(FileMissing, Damaged):
                return self.coverage(chain.history, file)
        return None

    def headers(self, history: History, file: File) -> Iterator[Header]:
        """Yield the headers of a log or gap file, and check all its checksums."""
        key = self.key_of(history)
        with self.naming(history, file):
            pieces = self.destination.read(history.path(file))
            yield from (header for header, _ in read_records(file, pieces, key))

    def read_checked(self, history: History, file: File) -> bytes:
        """The bytes of a small log file."""
        with self.naming(history, file):
            data = b"".join(self.destination.read(history.path(file)))
            for _ in read_records(file, [data], self.key_of(history)):
                pass
        return data

    def entries(
        self, chain: Chain, position: Position, last: int
    ) -> Iterator[tuple[File, Header, list[Entry]]]:
        """Yield the entries after `position` in batches, until one reaches index `last`.

        If a file has been merged since the chain was listed, the merged file is read instead.
        """
        history, key = chain.history, self.key_of(chain.history)
        while position.index < last:
            file = None
            try:
                for file in self._logs_after(chain, position):
                    with self.naming(history, file):
                        pieces = self.destination.read(history.path(file))
                        for header, batches in read_records(file, pieces, key):
                            if header.start == position:
                                yield from ((file, header, batch) for batch in batches)
                                position = header.end
                            if position.index >= last:
                                return
                    if position != file.end:
                        break
            except BadFile as error:
                chain = read_chain(self.destination, history)
                if error.is_missing and any(
                    log != error.file for log in self._logs_after(chain, position)[:1]
                ):
                    continue
                raise
            raise BadFile(self, history, File(LOG, position, file.end if file else chain.head))

    def _logs_after(self, chain: Chain, position: Position) -> list[File]:
        for stretch in chain.stretches:
            if stretch.start.index <= position.index < stretch.end.index:
                return [log for log in stretch.logs if log.end.index > position.index]
        return []


class TimeSearch:
    """Looks up a time in one listing of a history, and reads only the files around it."""

    def __init__(self, archive: Archive, chain: Chain) -> None:
        self._archive = archive
        self._chain = chain
        self._files = chain.logs_and_gaps
        self._read: dict[int, list[Stamped]] = {}  # by place in `_files`
        self.bad_files: list[BadFile] = []  # what cannot be read counts as a gap
        self.is_outdated = False  # a file was removed since the listing

    def at(self, unix_seconds: float, unix_now: float, *, is_relative: bool) -> Answer:
        """The revision at a time.  Raises UnknownTime, AmbiguousTime, BackupError."""
        wanted = _near(self._files, unix_seconds)
        while True:
            self._read_around(wanted)
            readings, spread = self._times(unix_now).readings(unix_seconds, is_relative=is_relative)
            # The times in the names mislead where a clock was wrong: bisect what is left.
            wanted = {found[len(found) // 2] for found in map(self._unread, readings) if found}
            if not wanted:
                return decide(readings, spread)

    def times_of(self, revisions: list[int], unix_now: float) -> list[float | None]:
        """The Unix time of each revision; None where it is unknown.  Raises BackupError."""
        ends = [file.end.revision for file in self._files]
        places = {bisect_left(ends, revision) for revision in revisions}
        self._read_around(places | _near(self._files, unix_now))
        return list(map(self._times(unix_now).time_of_change, revisions))

    def _times(self, unix_now: float) -> ArchivedTimes:
        return ArchivedTimes((one for at in sorted(self._read) for one in self._read[at]), unix_now)

    def _unread(self, bounds: Bounds) -> list[int]:
        first = bounds.before.index if bounds.before else 0
        last = bounds.after.index if bounds.after else self._chain.head.index
        return [
            at
            for at, file in enumerate(self._files)
            if first < file.end.index and file.start.index < last and at not in self._read
        ]

    def _read_around(self, places: set[int]) -> None:
        around = {at + step for at in places for step in range(-NEIGHBOURS, NEIGHBOURS + 1)}
        for at in sorted(around - self._read.keys()):
            if 0 <= at < len(self._files):
                self._read[at] = list(self._excerpts(self._files[at]))

    def _excerpts(self, file: File) -> Iterator[Stamped]:
        archive, chain = self._archive, self._chain
        coverage = {file.end: file for file in chain.coverage}
        try:
            for header in archive.headers(chain.history, file):
                is_merged = (header.start, header.end) != (file.start, file.end)
                yield Stamped(header.times, None if is_merged else chain.stored[file.name].modified)
                if header.end in coverage:
                    yield from self._covered(coverage[header.end])
        except BadFile as error:
            self.bad_files.append(error)
            self.is_outdated |= error.is_missing

    def _covered(self, file: CoverageFile) -> Iterator[Stamped]:
        try:
            times = self._archive.coverage(self._chain.history, file).times
        except (FileMissing, Damaged) as error:  # then its times are not covered
            self.is_outdated |= isinstance(error, FileMissing)
        else:
            yield Stamped(times, self._chain.stored[file.name].modified)


def _began(chain: Chain) -> tuple[int, float]:
    """Times in names are whole seconds, so the destination's times break ties."""
    return chain.stretches[0].start.time, chain.stored[chain.files[0].name].modified


def _near(files: list[File], time: float) -> set[int]:
    """The places of the files at a time, and of those that relate the leaders' clocks."""
    important = {0, len(files) - 1}
    for at, (before, file) in enumerate(pairwise(files), 1):
        times = before.end.time, file.end.time
        if file.end.term != before.end.term or min(times) - 1 <= time <= max(times):
            important.add(at)
    return important
