"""Lets the concurrent HashKV calls of one client share one pass over the rows.

A hash is meant to find damage, so no result is kept, and a call joins only a hash that has not read
any row yet.  Different clients share nothing, so that none waits for the turns of another.
"""

from __future__ import annotations

from dataclasses import dataclass, field

import trio

from trioetcd.actors.mvcc.hash import KVHash
from trioetcd.actors.mvcc.store import Hash
from trioetcd.server.api.pipeline.clients import Client
from trioetcd.server.api.pipeline.sliced_work import read_through

_Key = tuple[Client, object]  # with `KVHash.parameters`


@dataclass
class _Pass:
    ended: trio.Event = field(default_factory=trio.Event)
    result: Hash | None = None  # stays None if the call that computes it fails or is cancelled


class SharedHashes:
    def __init__(self) -> None:
        self._waiting: dict[_Key, _Pass] = {}  # for their first turn

    async def compute(self, run: KVHash, client: Client) -> Hash:
        """Compute a new hash in the client's turns.  Raises what `KVHash.step` raises."""
        key = client, run.parameters
        while other := self._waiting.get(key):
            await other.ended.wait()
            if other.result is not None:
                return other.result
        own = self._waiting[key] = _Pass()

        def step() -> bool:
            self._close(key, own)
            return run.step()

        try:
            await read_through(step, client)
            own.result = run.result
            return own.result
        finally:
            self._close(key, own)
            own.ended.set()

    def _close(self, key: _Key, own: _Pass) -> None:
        """Let no further call join a pass."""
        if self._waiting.get(key) is own:
            del self._waiting[key]
