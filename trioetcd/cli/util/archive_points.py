"""Finds the point of a backup archive that a user names, and replays the archive up to it.

A *point* is a revision, a time, or the archive's end.  The archive has a folder for each *history*,
which the manual calls a timeline, and a *chain* is a listing of that folder.  Gaps divide a chain
into *stretches* of consecutive log entries.  A stretch can be restored from its first snapshot on,
so a point becomes a stretch, and the log index in it at which the replay stops (`Target`).

Messages name the cause when a point cannot be restored, and the nearest point that can.
"""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import NamedTuple

from trioetcd.actors.backup.archive import Archive, BadFile, open_archive
from trioetcd.actors.backup.chain import MAX_COVERAGE_INTERVAL, Chain, Stretch, read_chain
from trioetcd.actors.backup.destination import BackupError
from trioetcd.actors.backup.layout import ORIGIN, snapshot_at
from trioetcd.actors.backup.time_search import TimeSearch
from trioetcd.actors.mvcc.ranges import Reading
from trioetcd.actors.mvcc.revision_times import AmbiguousTime, Answer, Bounds, UnknownTime
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.moments import Ago, At, ambiguous, format_time, in_the_future
from trioetcd.cli.util.archive_clocks import APART_SECONDS, age
from trioetcd.cli.util.archive_histories import (
    RunningCluster,
    choose_history,
    histories_of,
    named_history,
    shown,
    shown_age,
    shown_end,
    shown_position,
    summary,
)
from trioetcd.cli.util.interrupts import unwinding_on_signals
from trioetcd.server.offline.archive_replay import Broken, Progress, Target, open_replay
from trioetcd.server.storage.offline_state import OfflineState
from trioetcd.wire.pb import etcdserverpb, mvccpb

LISTINGS = 3  # at most, while a leader merges and removes the files that are being read
# Seconds after the archive's end until which a backup that works has stored another file.
PATIENCE, POLL_SECONDS = MAX_COVERAGE_INTERVAL + 3, 0.5

type Moment = int | At | Ago | None
"""A revision, a time, or None for the latest point."""


@dataclass(frozen=True)
class PointRequest:
    """A point of an archive, as the flags name it."""

    url: str
    moment: Moment
    key_file: str = ""
    history: str = ""  # its id; empty lets the archive decide
    cluster: RunningCluster | None = None  # whose history it must be, unless one is named
    members_agree: bool | None = None  # with this machine's clock; None if none was asked


class Restored(NamedTuple):
    offline: OfflineState
    chain: Chain
    chains: list[Chain]  # all histories of the archive


@contextmanager
def explained() -> Iterator[None]:
    """Raise the errors of an archive as CommandFailed."""
    try:
        yield
    except BackupError as error:
        raise CommandFailed(describe(error)) from error


def describe(error: BackupError) -> str:
    if not isinstance(error, Broken):
        return str(error)
    before = "no earlier point can be restored"
    if error.last is not None:
        last = shown_position(error.chain, error.last)
        before = f"the last point before it that can be restored is {last}"
    after = f"; the next one is {shown_position(error.chain, error.next)}" if error.next else ""
    return f"{error}; {before}{after}"


@contextmanager
def restored(
    request: PointRequest, note: Callable[[str], None], progress: Progress
) -> Iterator[Restored]:
    """Yield the state at a point; `note` gets lines to show.  Blocks.  Raises CommandFailed."""
    moment = _fixed(request.moment)
    with unwinding_on_signals(), explained():
        archive = open_archive(request.url, request.key_file, note)
        chains = archive.chains(skip_newer=bool(request.history))
        if isinstance(request.moment, Ago):
            freshest = min(chains, key=lambda chain: age(chain) or 0.0)
            _check_clock(archive, freshest, request.members_agree, note)
        chain = _history(request, chains, moment)
        if len(chains) > 1:
            note(f"using history {summary(chain)}, one of {len(chains)}; see --history")
        if archive.key_of(chain.history) is None and archive.key is not None:
            note(f"history {chain.history.id} is not encrypted; the key file is not used")
        for attempt in range(1, LISTINGS + 1):
            if isinstance(moment, At):
                lookup = _TimeLookup(archive, chain, moment, request.moment != moment, chains)
                (stretch, target), chain = lookup.run(note), lookup.chain
            elif moment is None:
                stretch, target = _latest(archive, chain)
            else:
                stretch, target = _at_revision(archive, chain, moment)
            with open_replay(archive, chain, progress) as replay:
                try:
                    replay.restore(stretch, target)
                except Broken as error:
                    if not error.cause.is_missing or attempt == LISTINGS:
                        raise
                    # Retention may have removed the file, and a later snapshot leads to the point.
                    chain = read_chain(archive.destination, chain.history)
                    if not chain.snapshots:
                        raise
                    continue
                for bypassed in replay.bypassed:
                    note(f"{bypassed}; an earlier snapshot was used")
                if moment is None:
                    note(f"the archive ends at {shown_age(chain)}; later changes are not in it")
                yield Restored(replay.offline, chain, chains)
                return


def _fixed(moment: Moment) -> int | At | None:
    """Count a duration back from the start of the command.  Raises CommandFailed."""
    now = time.time()
    moment = At(now - moment.seconds) if isinstance(moment, Ago) else moment
    if isinstance(moment, At) and moment.unix_seconds > now:
        raise in_the_future(moment.unix_seconds, now)
    return moment


def _check_clock(
    archive: Archive, chain: Chain, members_agree: bool | None, note: Callable[[str], None]
) -> None:
    """Raise CommandFailed if this machine's clock is not one to count a duration back from.

    A listing cannot tell a clock that is ahead from a backup that has stopped; the next file can.
    """
    seconds = age(chain)
    is_wrong = seconds is None
    if seconds is not None and not (members_agree and seconds < PATIENCE):
        note("waiting for the backup's next file, to check this machine's clock")
        is_wrong = members_agree is False
        for _ in range(int(PATIENCE / POLL_SECONDS)):
            began = time.monotonic()
            time.sleep(POLL_SECONDS)
            later = read_chain(archive.destination, chain.history)
            if later.files and (later.head, later.coverage) != (chain.head, chain.coverage):
                chain, seconds = later, age(later)
                is_wrong = seconds is None or seconds > APART_SECONDS + time.monotonic() - began
                break
    if is_wrong:
        raise CommandFailed(
            f"this machine's clock ({format_time(time.time())}) differs from the cluster's, whose "
            f"archive ends at {shown_end(chain, chain.head)}: set the clock, or give a time or a "
            "revision instead of a duration"
        )


def _history(request: PointRequest, chains: list[Chain], moment: int | At | None) -> Chain:
    if request.history:
        return named_history(chains, request.history)
    own = chains if request.cluster is None else histories_of(request.cluster, chains)
    return choose_history(own, moment)


class ArchivedKeys(NamedTuple):
    revision: int
    cluster_id: int
    keys: list[mvccpb.KeyValue]  # in key order
    lease_ttls: dict[int, int]  # granted seconds, by id, of all leases at that point


def keys_at(
    request: PointRequest,
    key: bytes,
    range_end: bytes,
    note: Callable[[str], None],
    progress: Progress = lambda what, done, total: None,
) -> ArchivedKeys:
    """The keys of a range at a point.  Blocks.  Raises CommandFailed."""
    with restored(request, note, progress) as (offline, chain, _):
        state = offline.state
        cursor = state.store.cursor(
            etcdserverpb.RangeRequest(key=key, range_end=range_end), Reading.AT_ONCE
        )
        keys = list(etcdserverpb.RangeResponse.FromString(cursor.body).kvs)
        ttls = {lease: ttl for lease, ttl, _ in state.leases.leases()}
        return ArchivedKeys(state.store.revision, chain.history.cluster_id, keys, ttls)


# -- Points


def _latest(archive: Archive, chain: Chain) -> tuple[Stretch, Target]:
    last = chain.stretches[-1]
    if not last.snapshots:
        raise _unavailable(archive, chain, last, "the latest point", is_within=True)
    if chain.lost_end is not None:
        raise Broken(BadFile(archive, chain.history, chain.lost_end), chain, chain.head)
    return last, Target(chain.head.index)


def _at_revision(archive: Archive, chain: Chain, revision: int) -> tuple[Stretch, Target]:
    if revision > chain.head.revision:
        end = shown_end(chain, chain.head)
        raise CommandFailed(f"revision {revision} is after the archive's end, {end}")
    later = [stretch for stretch in chain.stretches if revision <= stretch.end.revision]
    for stretch in later:
        if stretch.snapshots and stretch.snapshots[0].end.revision <= revision:
            ends = (stretch.snapshots[0].end, *(log.end for log in stretch.logs))
            index = next(end.index for end in ends if end.revision >= revision)
            return stretch, Target(index, revision)
    is_within = later[0].start.revision <= revision
    raise _unavailable(archive, chain, later[0], f"revision {revision}", is_within=is_within)


def _unavailable(
    archive: Archive, chain: Chain, stretch: Stretch, point: str, *, is_within: bool
) -> BackupError:
    """The error for a point before the first snapshot of a stretch, within it or before it."""
    last = chain.last_point_before(stretch)
    if stretch.missing or not stretch.snapshots or (stretch.gap and is_within):
        file = stretch.missing or snapshot_at(stretch.start)
        return Broken(BadFile(archive, chain.history, file), chain, last)
    first = shown_position(chain, stretch.snapshots[0].end)
    if last is None or stretch.gap is None or stretch.gap.start == ORIGIN:
        return BackupError(f"{point} is before the archive's start, {first}")
    before = shown_end(chain, last)
    return BackupError(f"{point} is in a gap of the archive, between {before} and {first}")


@dataclass
class _TimeLookup:
    """Finds the entries that were applied by a time."""

    archive: Archive
    chain: Chain  # listed again where that may help
    moment: At
    is_relative: bool
    chains: list[Chain]  # all histories of the archive

    @property
    def _text(self) -> str:
        return format_time(self.moment.unix_seconds)

    def run(self, note: Callable[[str], None]) -> tuple[Stretch, Target]:
        """Raises BackupError, CommandFailed."""
        unix_seconds, listings, polls = self.moment.unix_seconds, 1, 0
        while True:
            search = TimeSearch(self.archive, self.chain)
            try:
                return self._target(
                    search.at(unix_seconds, time.time(), is_relative=self.is_relative)
                )
            except (UnknownTime, AmbiguousTime) as error:
                if search.is_outdated and listings < LISTINGS:
                    listings += 1
                elif isinstance(error, AmbiguousTime):
                    raise ambiguous(self._text, error, takes_durations=False) from error
                elif _may_be_covered_soon(error.bounds) and polls < PATIENCE / POLL_SECONDS:
                    if not polls:
                        note(f"waiting for the backup to reach {self._text}")
                    polls += 1
                    time.sleep(POLL_SECONDS)
                else:
                    raise self._unknown(error.bounds, search.bad_files) from error
            chain = read_chain(self.archive.destination, self.chain.history)
            self.chain = chain if chain.stretches else self.chain

    def _target(self, answer: Answer) -> tuple[Stretch, Target]:
        stretch = self._stretch_to(answer.last_index)
        if stretch.snapshots and stretch.snapshots[0].end.index <= answer.index:
            return stretch, Target(answer.last_index, same_from=answer.index)
        is_within = stretch.start.index <= answer.index
        raise _unavailable(self.archive, self.chain, stretch, self._text, is_within=is_within)

    def _stretch_to(self, index: int) -> Stretch:
        return next(stretch for stretch in self.chain.stretches if index <= stretch.end.index)

    def _unknown(self, bounds: Bounds, bad_files: list[BadFile]) -> BackupError:
        """The error for a time that the archive does not cover."""
        archive, chain, (before, after, _) = self.archive, self.chain, bounds
        first, last = before.index if before else 0, after.index if after else chain.head.index
        for bad in bad_files:
            if first < bad.file.end.index and bad.file.start.index < last:
                stretch = self._stretch_to(bad.file.end.index)
                is_reached = any(one.end.index <= bad.file.start.index for one in stretch.snapshots)
                reached = bad.file.start if is_reached else chain.last_point_before(stretch)
                return Broken(bad, chain, reached)
        stretch = self._stretch_to(last)
        place = [one.history for one in self.chains].index(chain.history)
        if not stretch.snapshots or first < stretch.snapshots[0].end.index or before is None:
            is_within = stretch.start.index <= first
            error = _unavailable(archive, chain, stretch, self._text, is_within=is_within)
            if before is None and place and not isinstance(error, Broken):
                previous = summary(self.chains[place - 1])
                return BackupError(f"{error}; the previous history is {previous}")
            return error
        known = shown(before.revision, before.unix_seconds)
        if after is not None:
            return BackupError(
                f"{self._text} is not covered by the archive: no leader recorded the times between "
                f"{known} and {shown(after.revision, after.unix_seconds + 1)}; give a revision"
            )
        if chain.lost_end is not None:
            return Broken(BadFile(archive, chain.history, chain.lost_end), chain, chain.head)
        later = self.chains[place + 1 : place + 2]
        following = "".join(f"; the next history is {summary(one)}" for one in later)
        return BackupError(
            f"{self._text} is after the archive's end, {known}, and the cluster may have changed "
            f"since{following}"
        )


def _may_be_covered_soon(bounds: Bounds) -> bool:
    """Whether the time is after the archive's end, and the backup may be working."""
    before, after, _ = bounds
    return before is not None and after is None and time.time() < before.unix_seconds + PATIENCE
