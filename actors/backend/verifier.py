"""Looks for damage in the database, and records the result in the backend's state.

The scrub verifies the database in short steps on the event loop (`scrub.py` paces them).  If there
is a reason for doubt, the whole database is checked at once on the executor.
"""

from contextlib import closing
from itertools import accumulate

import trio

from trioetcd.actors.backend.backend import Backend
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.backend.scrub import Scrub
from trioetcd.actors.backend.state import BackendState
from trioetcd.actors.kernel import Executor
from trioetcd.wire.support.timing import long_steps

# A defragmentation's copy is verified outside of the scrub's budget; see `verify_copy`.
EARLY_VERIFIED_BYTES = 64 << 20  # before it replaces the database: half a second
VERIFIED_BYTES = 256 << 10  # of those in one step: 1 to 3 ms


class Verifier:
    """Verifies the database, and the copies that defragmentations make of it."""

    def __init__(
        self, backend: Backend, state: BackendState, executor: Executor, scrub: Scrub
    ) -> None:
        self.scrub = scrub
        self._backend = backend
        self._engine = backend.engine
        self._state = state
        self._executor = executor

    def step_scrub(self) -> None:
        if self._state.damage:
            self.scrub.skip_pass()
            return
        steps, began = long_steps(), trio.current_time()
        try:
            if not self.scrub.step():
                self._state.scrubs += 1
        except DatabaseDamaged as error:
            self._state.set_damaged(str(error))
        steps.ended("scrub", began)

    async def check(self) -> None:
        """Verify the whole database on the executor.

        Raises:
            DatabaseDamaged: the file is intact, although a row did not match the key index.  The
                member must exit, or each read of that row would start another check.
        """
        had_wrong_row = self._backend.has_wrong_row
        try:
            await self._executor.run(self._engine.check)
        except DatabaseDamaged as error:
            self._state.set_damaged(str(error))
            return
        if had_wrong_row:
            raise DatabaseDamaged(
                f"a row of {self._engine.name} did not match the key index, although the file is "
                "intact; start the member again, which rebuilds the index, and test this "
                "machine's memory"
            )
        if self._backend.has_wrong_row:  # it may have been damaged after the check had passed it
            await self.check()
        else:
            self._state.set_intact()

    async def verify_copy(self) -> bool:
        """Begin the scrub's pass over a defragmentation's copy, and return whether it is complete.

        Commits and the caller wait meanwhile, so the rest of a large copy is verified in a hurry
        after the swap.  On the executor, the work would compete with the event loop for the GIL.
        """
        pause_at = VERIFIED_BYTES
        with closing(self._engine.verify_copy()) as parts:
            for size in accumulate(parts):
                if size >= EARLY_VERIFIED_BYTES:
                    return False
                if size >= pause_at:
                    pause_at = size + VERIFIED_BYTES
                    await trio.lowlevel.checkpoint()
        self._state.scrubs += 1
        return True

    async def finish_hurried_pass(self) -> None:
        """Verify what remains of the previous defragmentation's copy."""
        while self.scrub.is_hurried:
            self.step_scrub()
            await trio.lowlevel.checkpoint()
