"""Finds the point of a backup archive that a user names, and replays the archive up to it.

Messages name the cause when a point cannot be restored, and the nearest point that can.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import NamedTuple

from trioetcd.actors.backup.archive import Archive, BadFile, Unread, open_archive
from trioetcd.actors.backup.chain import Chain, Stretch, read_chain
from trioetcd.actors.backup.destination import BackupError
from trioetcd.actors.backup.layout import GAP, ORIGIN, Position, snapshot_at
from trioetcd.actors.mvcc.ranges import NO_LIMIT
from trioetcd.actors.mvcc.revision_times import AGREE_SECONDS, AmbiguousTime, UnknownTime
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.moments import Ago, At, format_time, not_found
from trioetcd.cli.util.interrupts import unwinding_on_signals
from trioetcd.server.node.storage.archive_replay import Broken, Progress, Target, open_replay
from trioetcd.server.node.storage.replica import Replica
from trioetcd.wire.pb import etcdserverpb, mvccpb

BUMP = 1_000_000_000  # revisions: more than a cluster makes after the point that is restored
LISTINGS = 3  # at most, while a leader merges and removes the files that are being read

Moment = int | At | Ago | None
"""A revision, a time, or None for the latest point."""


@dataclass(frozen=True)
class PointRequest:
    """A point of an archive, as the flags name it."""

    url: str
    moment: Moment
    key_file: str = ""
    history: str = ""  # its id; empty lets the archive decide


class Restored(NamedTuple):
    replica: Replica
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
    if error.last is None:
        return f"{error}; no earlier point can be restored"
    return f"{error}; the last point before it that can be restored is {_shown(error.last)}"


def _shown(position: Position) -> str:
    return f"revision {position.revision} ({format_time(position.time)})"


@contextmanager
def restored(
    request: PointRequest, note: Callable[[str], None], progress: Progress
) -> Iterator[Restored]:
    """Yield the state at a point; `note` gets lines to show.  Blocks.  Raises CommandFailed."""
    with unwinding_on_signals(), explained():
        archive = open_archive(request.url, request.key_file)
        chains = archive.chains(skip_newer=bool(request.history))
        chain = choose_history(chains, request.history, request.moment)
        if len(chains) > 1:
            note(f"using history {summary(chain)}, one of {len(chains)}; see --history")
        if archive.key_of(chain.history) is None and archive.key is not None:
            note(f"history {chain.history.id} is not encrypted; the key file is not used")
        for attempt in range(1, LISTINGS + 1):
            chain, stretch, target = _find(archive, chain, request.moment)
            with open_replay(archive, chain, progress) as replay:
                try:
                    replay.restore(stretch, target)
                except Broken as error:
                    if not error.cause.is_missing or attempt == LISTINGS:
                        raise
                    # Retention may have removed the file, and a later snapshot leads to the point.
                    chain = read_chain(archive.destination, chain.history)
                    if not any(one.snapshots for one in chain.stretches):
                        raise
                    continue
                for bypassed in replay.bypassed:
                    note(f"{bypassed}; an earlier snapshot was used")
                if isinstance(request.moment, At | Ago) and target.index == chain.head.index:
                    note(f"the archive has no change after {_shown(chain.head)}")
                yield Restored(replay.replica, chain, chains)
                return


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
    with restored(request, note, progress) as (replica, chain, _):
        state = replica.state
        cursor = state.store.cursor(
            etcdserverpb.RangeRequest(key=key, range_end=range_end), NO_LIMIT
        )
        keys = list(etcdserverpb.RangeResponse.FromString(cursor.body).kvs)
        ttls = {lease: ttl for lease, ttl, _ in state.leases.leases()}
        return ArchivedKeys(state.store.revision, chain.history.cluster_id, keys, ttls)


# -- Histories


def summary(chain: Chain) -> str:
    history = chain.history
    return (
        f"{history.id} of cluster {history.cluster_id:x}, from {_shown(_first(chain))} to "
        f"{_shown(chain.head)}"
    )


def _first(chain: Chain) -> Position:
    return chain.stretches[0].start


def named_history(chains: list[Chain], name: str) -> Chain:
    """Raises CommandFailed."""
    for chain in chains:
        if name in (chain.history.id, chain.history.name):
            return chain
    raise CommandFailed(f"there is no history {name!r}, only:{_listed(chains)}")


def choose_history(chains: list[Chain], name: str, moment: Moment) -> Chain:
    """Of the histories that have the moment, the one that has succeeded all others.

    Raises:
        CommandFailed: the user has to name one.
    """
    if name:
        return named_history(chains, name)
    *others, newest = [chain for chain in chains if _may_have(chain, moment)] or chains
    if not all(_succeeds(newest, other) for other in others):
        raise CommandFailed(
            "several clusters have written to this archive; choose a history with --history:"
            + _listed([*others, newest])
        )
    return newest


def _succeeds(chain: Chain, other: Chain) -> bool:
    """Whether a history is that of a restored cluster, or of the same one with a new key.

    A second cluster is no successor, nor is one that was started without data by mistake.
    """
    first, end = _first(chain), other.head
    if first.time + AGREE_SECONDS < end.time:
        return False
    if chain.history.cluster_id != other.history.cluster_id:
        # A cluster that was restored to a point before an earlier restore has lower revisions.
        return first.revision >= BUMP // 2
    is_restored = first.revision > first.index  # an entry makes one revision at most
    has_new_key = chain.history.key_id != other.history.key_id
    return first.revision >= end.revision and (is_restored or has_new_key)


def _may_have(chain: Chain, moment: Moment) -> bool:
    if isinstance(moment, int):
        return _first(chain).revision <= moment <= chain.head.revision
    return moment is None or _first(chain).time <= _unix(moment)


def _listed(chains: list[Chain]) -> str:
    return "".join(f"\n  {summary(chain)}" for chain in chains)


def _unix(moment: At | Ago) -> float:
    return moment.unix_seconds if isinstance(moment, At) else time.time() - moment.seconds


# -- Points


def _find(archive: Archive, chain: Chain, moment: Moment) -> tuple[Chain, Stretch, Target]:
    if moment is None:
        last = chain.stretches[-1]
        if not last.snapshots:
            raise _unavailable(archive, chain, last, "the latest point", is_within=True)
        return chain, last, Target(chain.head.index)
    if isinstance(moment, int):
        return chain, *_at_revision(archive, chain, moment)
    shown = format_time(_unix(moment))
    for _ in range(LISTINGS):
        unread: list[Unread] = []
        index = _index_at(archive, chain, moment, unread)
        if not any(one.error.is_missing for one in unread):
            break
        chain = read_chain(archive.destination, chain.history)
    for error, after in unread:
        is_after = _unix(moment) <= error.file.end.time if index is None else after.index <= index
        if is_after and (index or 0) < error.file.end.index and error.file.kind != GAP:
            index = error.file.end.index  # the replay reports the file, and the last point
            break
    for stretch in chain.stretches:
        if index is None:
            if stretch.snapshots and 0 <= stretch.end.time - _unix(moment) < AGREE_SECONDS:
                index = stretch.end.index  # times in names are rounded up
            elif _unix(moment) < stretch.end.time:
                break
        if index is not None and index <= stretch.end.index:
            if stretch.snapshots and stretch.snapshots[0].end.index <= index:
                return chain, stretch, Target(index)
            break
    is_within = index is not None and stretch.start.index <= index
    raise _unavailable(archive, chain, stretch, shown, is_within=is_within)


def _at_revision(archive: Archive, chain: Chain, revision: int) -> tuple[Stretch, Target]:
    if revision > chain.head.revision:
        raise CommandFailed(f"revision {revision} is after the archive's end, {_shown(chain.head)}")
    later = [stretch for stretch in chain.stretches if revision <= stretch.end.revision]
    for stretch in later:
        if stretch.snapshots and stretch.snapshots[0].end.revision <= revision:
            ends = (stretch.snapshots[0].end, *(log.end for log in stretch.logs))
            index = next(end.index for end in ends if end.revision >= revision)
            return stretch, Target(index, revision)
    is_within = later[0].start.revision <= revision
    raise _unavailable(archive, chain, later[0], f"revision {revision}", is_within=is_within)


def _index_at(archive: Archive, chain: Chain, moment: At | Ago, unread: list[Unread]) -> int | None:
    """The last entry before a time; None if the archive does not know it."""
    unix = _unix(moment)
    if unix > max(time.time(), chain.head.time) + AGREE_SECONDS:
        raise CommandFailed(f"{format_time(unix)} is in the future")

    def search(near: float | None) -> int:
        unread.clear()
        times = archive.times(chain, near, unread)
        if isinstance(moment, Ago):
            return times.ago(moment.seconds, unix + moment.seconds).index
        return times.at(unix).index

    with suppress(UnknownTime, AmbiguousTime, ValueError):
        return search(unix)
    try:
        return search(None)  # the times in the names mislead where a clock was wrong
    except AmbiguousTime as error:
        text = f"{moment.seconds:g}s-ago" if isinstance(moment, Ago) else format_time(unix)
        raise not_found(text, error) from error
    except (UnknownTime, ValueError):
        return None


def _unavailable(
    archive: Archive, chain: Chain, stretch: Stretch, point: str, *, is_within: bool
) -> BackupError:
    """The error for a point before the first snapshot of a stretch, within it or before it."""
    last = chain.last_point_before(stretch)
    if stretch.missing or not stretch.snapshots or (stretch.gap and is_within):
        file = stretch.missing or snapshot_at(stretch.start)
        return Broken(BadFile(archive, chain.history, file), last)
    first = _shown(stretch.snapshots[0].end)
    if last is None or stretch.gap is None or stretch.gap.start == ORIGIN:
        return BackupError(f"{point} is before the archive's start, {first}")
    return BackupError(f"{point} is in a gap of the archive, between {_shown(last)} and {first}")
