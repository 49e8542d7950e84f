"""Retention: which files of a history are removed, and which are merged.

Pure.  Both plans stay harmless however late they are carried out, also by a deposed leader: a file
is removed only after a snapshot or a merged file has replaced it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from trioetcd.actors.backup.chain import Chain
from trioetcd.actors.backup.layout import File, Position, parse_unfinished

MERGED_BYTES = 8 << 20  # of a merged file, at most
MERGED_FILES = range(8, 1001)  # that are merged into one


def expired(chain: Chain, now: float, retention: float) -> list[File]:
    """The files that no point of the last `retention` seconds needs, oldest first.

    The search begins at the oldest file, so a position that was stamped by a clock that was behind
    removes nothing.  Positions from the future are ignored.
    """
    times = ((link.end.time, link.end.index) for link in chain.links)
    recent = (index for time, index in times if now - retention <= time <= now + retention)
    first_recent = next(recent, chain.head.index + 1)
    snapshots = (file.end.index for stretch in chain.stretches for file in stretch.snapshots)
    base = max((index for index in snapshots if index < first_recent), default=0)
    # The file that ends at the snapshot stays: it has the snapshot's time and hash.
    return [file for file in chain.files if file.end.index < base]


def abandoned(chain: Chain, term: int) -> list[str]:
    """Temporary files that leaders before `term` have left."""
    unfinished = ((name, parse_unfinished(name)) for name in chain.stored)
    return [name for name, file in unfinished if file is not None and file.end.term < term]


def merges(chain: Chain, kept: Collection[Position], removed: Collection[File]) -> list[list[File]]:
    """Runs of small log files to join.  None spans a snapshot, or a position in `kept`."""
    return [group for run in _runs(chain, kept, removed) for group in _groups(chain, run)]


def _runs(
    chain: Chain, kept: Collection[Position], removed: Collection[File]
) -> Iterator[list[File]]:
    for stretch in chain.stretches:
        borders = {*kept, *(file.end for file in stretch.snapshots)}
        run: list[File] = []
        for log in stretch.logs:
            if run and (log.start != run[-1].end or log.start in borders):
                yield run
                run = []
            # The last file stays: its modification time tells whether the leader's clock is right.
            if log not in removed and log.end != chain.head:
                run.append(log)
        yield run


def _groups(chain: Chain, run: list[File]) -> Iterator[list[File]]:
    """A file joins only others that double its size, so each byte is copied a few times only."""
    sizes = [chain.stored[file.name].size for file in run]
    first = 0
    while first < len(run):
        end, total = first, 0
        while end < len(run) and total + sizes[end] <= MERGED_BYTES:
            if end - first == MERGED_FILES[-1]:
                break
            total += sizes[end]
            end += 1
        if end - first in MERGED_FILES and 2 * sizes[first] <= total:
            yield run[first:end]
            first = end
        else:
            first += 1
