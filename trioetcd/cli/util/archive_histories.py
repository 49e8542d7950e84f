"""The histories of a backup archive: which one a command may use, and what each one promises."""

from collections.abc import Iterator
from contextlib import suppress
from itertools import pairwise
from typing import NamedTuple

from trioetcd.actors.backup.archive import Archive, BadFile
from trioetcd.actors.backup.chain import MAX_COVERAGE_INTERVAL, Chain
from trioetcd.actors.backup.destination import FileMissing
from trioetcd.actors.backup.layout import Position, snapshot_at
from trioetcd.actors.backup.records import Damaged
from trioetcd.actors.backup.retention import kept_from
from trioetcd.actors.mvcc.revision_times import AGREE_SECONDS
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.moments import At, format_time
from trioetcd.cli.util.archive_clocks import age, covered_until, time_of
from trioetcd.wire.go import show_duration


class RunningCluster(NamedTuple):
    """The cluster to which a command will write what it reads from an archive."""

    id: int
    histories: set[str]  # the names of those that its members have found in their logs


def shown(revision: int, unix_seconds: float) -> str:
    return f"revision {revision} ({format_time(unix_seconds)})"


def shown_position(chain: Chain, position: Position) -> str:
    return shown(position.revision, time_of(chain, position))


def shown_end(chain: Chain, end: Position) -> str:
    """A position after which nothing is archived, with the last time that leads to it."""
    return shown(end.revision, covered_until(chain, end))


def summary(chain: Chain) -> str:
    history = chain.history
    return (
        f"{history.id} of cluster {history.cluster_id:x}, from "
        f"{shown_position(chain, chain.start)} to {shown_end(chain, chain.head)}"
    )


# -- Choosing


def named_history(chains: list[Chain], name: str) -> Chain:
    """Raises CommandFailed."""
    for chain in chains:
        if name in (chain.history.id, chain.history.name):
            return chain
    raise CommandFailed(f"there is no history {name!r}; the archive contains:{_listed(chains)}")


def histories_of(cluster: RunningCluster, chains: list[Chain]) -> list[Chain]:
    """The histories that are known to be a cluster's; ids alone can be the same in another one.

    Raises:
        CommandFailed: there are none.
    """
    with_id = [chain for chain in chains if chain.history.cluster_id == cluster.id]
    if own := [chain for chain in with_id if chain.history.name in cluster.histories]:
        return own
    what = (
        "none of the members that were contacted has written or read this archive, so it may "
        "belong to another cluster with the same id"
        if with_id
        else f"the archive belongs to another cluster (this cluster is {cluster.id:x})"
    )
    raise CommandFailed(
        f"{what}; to use it anyway, name a history with --history:{_listed(chains)}"
    )


def choose_history(chains: list[Chain], moment: int | At | None) -> Chain:
    """The history that has the moment, if the histories have succeeded each other.

    Raises:
        CommandFailed: the user has to name one.
    """
    later = [chain for before, chain in pairwise(chains) if _may_have(chain, before, moment)]
    chosen = later[-1] if later else chains[0]
    for chain in (chosen, chains[-1]):
        if not all(_succeeds(chain, other) for other in chains[: chains.index(chain)]):
            raise CommandFailed(
                "several clusters have written to this archive; choose a history with --history:"
                + _listed(chains)
            )
    return chosen


def _succeeds(chain: Chain, other: Chain) -> bool:
    """Whether a history is that of a restored cluster, or of the same one with a new key.

    A second cluster is no successor, wherever its data are from, nor is one that was started
    without data by mistake.
    """
    first, end = chain.start, other.head
    overlaps = time_of(chain, first) + AGREE_SECONDS < covered_until(other, end)
    if overlaps or first.revision < end.revision:
        return False
    if chain.history.cluster_id != other.history.cluster_id:
        return chain.ancestor == other.ancestor
    return is_restored(chain) or chain.history.key_id != other.history.key_id


def is_restored(chain: Chain) -> bool:
    return chain.start.revision > chain.start.index  # an entry makes one revision at most


def _may_have(chain: Chain, before: Chain, moment: int | At | None) -> bool:
    if isinstance(moment, int):
        return chain.start.revision <= moment
    # A history knows times from a little before its first file, whose time is also rounded up.
    start, end = time_of(chain, chain.start), covered_until(before, before.head) + 1
    earliest = min(start, max(start - MAX_COVERAGE_INTERVAL, end))
    return moment is None or earliest <= moment.unix_seconds


def _listed(chains: list[Chain]) -> str:
    return "".join(f"\n  {summary(chain)}" for chain in chains)


# -- Promises


def shown_age(chain: Chain) -> str:
    end, seconds = shown_end(chain, chain.head), age(chain)
    if seconds is None:
        return f"{end}, whose age is unknown, since this machine's clock is before that time"
    return f"{end}, {show_duration(round(seconds))} ago"


def stopped_histories(chains: list[Chain], max_age: float) -> Iterator[tuple[Chain, str]]:
    """The histories without a successor that may be older than `max_age` s, with a message."""
    for at, chain in enumerate(chains, 1):
        if any(_succeeds(later, chain) for later in chains[at:]):
            continue
        name, seconds = chain.history.id, age(chain)
        end = f"history {name} ends at {shown_age(chain)}"
        if seconds is None:
            yield chain, f"{end}: --max-age cannot be checked"
        elif seconds > max_age:
            way_out = f"; if its cluster no longer exists, pass --retired {name} to skip this check"
            yield chain, f"{end}: older than --max-age{way_out if len(chains) > 1 else ''}"


def broken_promises(archive: Archive, chain: Chain, since: float) -> Iterator[str]:
    """What keeps points within the retention from being restored, apart from the files' contents.

    Points that were archived before the Unix time `since` do not count.
    """
    first = kept_from(chain, archive.last_coverage(chain))
    snapshots = [file.end for file in chain.snapshots]
    if snapshots and first.index < snapshots[0].index and since < time_of(chain, snapshots[0]):
        yield (
            f"{BadFile(archive, chain.history, snapshot_at(first))}; the retention period starts "
            f"at {shown_position(chain, first)}, but the first point that can be restored is "
            f"{shown_position(chain, snapshots[0])}"
        )
    for earlier, stretch in pairwise(chain.stretches):
        last = chain.last_point_before(stretch)
        resumed = stretch.snapshots[0].end if stretch.snapshots else stretch.end
        is_promised = earlier.end.index >= first.index and since < time_of(chain, resumed)
        if stretch.gap and last is not None and is_promised:
            yield (
                f"history {chain.history.id} has a gap between {shown_end(chain, last)} and "
                f"{shown_position(chain, resumed)}; pass --since "
                f"{format_time(time_of(chain, resumed))} to ignore the gap"
            )
    if chain.lost_end is not None:
        cause = BadFile(archive, chain.history, chain.lost_end)
        head = shown_position(chain, chain.head)
        yield f"{cause}; the last point that can be restored is {head}"
    for file in chain.coverage:
        try:
            with suppress(FileMissing):  # a later one has replaced it
                archive.coverage(chain.history, file)
        except Damaged as error:
            yield str(error)
