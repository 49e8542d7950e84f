"""Selects the history of a backup archive that a caller means, or refuses to guess."""

import math
from itertools import pairwise
from typing import NamedTuple

from trioetcd.actors.backup.chain import MAX_COVERAGE_INTERVAL, Chain
from trioetcd.actors.backup.own_histories import former_histories_in
from trioetcd.actors.mvcc.revision_times import AGREE_SECONDS
from trioetcd.server.offline.archive.clocks import covered_until, time_of
from trioetcd.server.offline.archive.errors import ForeignArchive, NoSuchHistory, SeveralClusters
from trioetcd.server.offline.archive.request import Point, RunningCluster, WantedHistory


class Past(NamedTuple):
    """A history, and how far it is a cluster's past.  The survivor of a force may lack its end."""

    chain: Chain
    last_revision: float = math.inf


def select_history(chains: list[Chain], wanted: WantedHistory, point: Point) -> Chain:
    """The history that is named, or else the one that has the point.

    Raises:
        NoSuchHistory, ForeignArchive, SeveralClusters
    """
    if isinstance(wanted, str):
        return named_history(chains, wanted)
    return _history_with(point, chains if wanted is None else _histories_of(wanted, chains))


def past_of(chains: list[Chain], wanted: str | RunningCluster) -> list[Past]:
    """A named history, or a cluster's own ones with the key of its latest; the oldest first.

    Raises like `select_history`.
    """
    latest = select_history(chains, wanted, None)
    if isinstance(wanted, str):
        return [Past(latest)]
    own, key_id = _histories_of(wanted, chains), latest.history.key_id
    earlier = [one for one in own[:-1] if one.snapshots and one.history.key_id == key_id]
    ends = {former.history: former.revision for former in former_histories_in(wanted.histories)}
    return [Past(one, ends.get(one.history, math.inf)) for one in (*earlier, latest)]


def named_history(chains: list[Chain], name: str) -> Chain:
    """Raises NoSuchHistory."""
    for chain in chains:
        if name in (chain.history.id, chain.history.name):
            return chain
    raise NoSuchHistory(name, chains)


def _histories_of(cluster: RunningCluster, chains: list[Chain]) -> list[Chain]:
    """The histories that are known to be a cluster's; ids alone can be the same in another one."""
    with_id = [chain for chain in chains if chain.history.cluster_id == cluster.id]
    if own := [chain for chain in with_id if _is_own(chain, cluster)]:
        return own
    raise ForeignArchive(cluster.id, chains, has_same_id=bool(with_id))


def _is_own(chain: Chain, cluster: RunningCluster) -> bool:
    """A former history counts only if it ends by the time of the force.

    Otherwise the forced member was a copy, and the original cluster has continued the history.
    """
    return chain.history.name in cluster.histories or any(
        former.history == chain.history
        and covered_until(chain, chain.head) <= former.unix_seconds + AGREE_SECONDS
        for former in former_histories_in(cluster.histories)
    )


def _history_with(point: Point, chains: list[Chain]) -> Chain:
    """The history that has the point, if the histories have succeeded each other."""
    later = [chain for before, chain in pairwise(chains) if _may_have(chain, before, point)]
    chosen = later[-1] if later else chains[0]
    for chain in (chosen, chains[-1]):
        if not all(succeeds(chain, other) for other in chains[: chains.index(chain)]):
            raise SeveralClusters(chains)
    return chosen


def succeeds(chain: Chain, other: Chain) -> bool:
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


def _may_have(chain: Chain, before: Chain, point: Point) -> bool:
    if isinstance(point, int):
        return chain.start.revision <= point
    # A history knows times from a little before its first file, whose time is also rounded up.
    start, end = time_of(chain, chain.start), covered_until(before, before.head) + 1
    earliest = min(start, max(start - MAX_COVERAGE_INTERVAL, end))
    return point is None or earliest <= point.unix_seconds
