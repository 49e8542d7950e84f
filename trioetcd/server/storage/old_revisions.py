"""Measures a store's old revisions: how much a compaction to each revision would free.

A row is freed by the compaction that reaches its key's next revision.
"""

import json
from collections import Counter
from typing import NamedTuple

import trio

from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.mvcc.rows import is_tombstone, key_of, parse_row_key
from trioetcd.actors.mvcc.step_limits import Slices
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.mvcc.verified_scan import VerifiedScan
from trioetcd.server.api.pipeline.admission import Gate
from trioetcd.server.api.pipeline.clients import Client
from trioetcd.server.api.pipeline.sliced_work import in_turns
from trioetcd.wire.errors import EtcdError, MemberDamaged
from trioetcd.wire.http import HTTPRequest, HTTPResponse

SLICE_ROWS = 1000  # examined in one step: 2 to 3 ms
STEPS = 1000  # into which the revisions are divided
ROW_OVERHEAD_BYTES = 10  # of a row in its page


class OldRevisions(NamedTuple):
    """What compactions would free, in shares of all rows' bytes."""

    steps: list[tuple[int, float]]  # a revision, and what a compaction to it frees; both ascend

    @property
    def share(self) -> float:
        return self.steps[-1][1] if self.steps else 0.0

    def oldest(self, share: float, newest: int) -> tuple[int, float]:
        """The first step that frees `share`, or else the last up to revision `newest`."""
        found = 0, 0.0
        for step in self.steps:
            if step[0] > newest or found[1] >= share:
                break
            found = step
        return found


def measure(store: Store) -> Slices[OldRevisions]:
    """Read all rows up to the present revision.  Writes may continue meanwhile.

    Rows that a compaction is still removing count as gone.

    Raises:
        DatabaseDamaged: a row is unreadable, or the rows do not match their checksum.
    """
    first, last = max(store.compact_revision, 0), store.revision
    width = (last - first) // STEPS + 1  # revisions in one step
    freed, total, scan = Counter[int](), 0, VerifiedScan(store.backend, last)
    while True:
        for row, keyvalue in scan.page(SLICE_ROWS):
            main = parse_row_key(row)[0]
            size, key = len(row) + len(keyvalue) + ROW_OVERHEAD_BYTES, key_of(keyvalue)
            # The index returns revisions as tuples that begin with the main revision.
            if main <= first and (store.index.at(key, first) or (0,))[0] != main:
                continue  # the last compaction is about to remove this row
            total += size
            # A tombstone is freed at its own revision, and any other row at its key's next one.
            later = [(main,)] if is_tombstone(row) else store.index.changes(key, main + 1, last, 1)
            if later:  # count the row at the first step that reaches that revision
                freed[min(later[0][0] + (first - later[0][0]) % width, last)] += size
        if scan.is_done:
            break
        yield
    steps, so_far = [], 0
    for revision in sorted(freed):
        so_far += freed[revision]
        steps.append((revision, so_far / total))
    return OldRevisions(steps)


class OldRevisionMeter:
    """Measures a member's old revisions once for all callers, and serves /debug/history."""

    def __init__(self, store: Store, client: Client, gate: Gate) -> None:
        """The rows are read in the turns of `client`."""
        self._store = store
        self._client = client
        self._gate = gate
        self._turn = trio.Semaphore(1)
        # The last result, after the compact revision and the revision at which it was begun.
        self._known: tuple[tuple[int, int], OldRevisions] | None = None

    async def measure(self) -> OldRevisions:
        """The old revisions as of this call or later.  Raises MemberDamaged."""
        store = self._store
        wanted = store.compact_revision, store.revision
        async with self._turn:
            if self._known is None or self._known[0] < wanted:
                state = store.compact_revision, store.revision
                try:
                    found = await in_turns(measure(store), self._client)
                except DatabaseDamaged as error:
                    raise self._gate.unreadable_row() from error
                if self._gate.damage:
                    raise MemberDamaged
                self._known = state, found
            return self._known[1]

    async def page(self, request: HTTPRequest) -> HTTPResponse:
        """The share of the database that old revisions take, for `ctl doctor` and `ctl reclaim`."""
        try:
            body = json.dumps({"share": (await self.measure()).share})
        except EtcdError as error:
            return HTTPResponse(503, f"{error}\n".encode(), [(b"content-type", b"text/plain")])
        return HTTPResponse(200, f"{body}\n".encode(), [(b"content-type", b"application/json")])
