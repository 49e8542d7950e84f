"""The scrub: verifies the database's checksums in short steps, within a small share of a CPU core.

One checksum covers all keys, so a wrong value is noticed only at the end of a pass.  If a row is
damaged just after the scrub has read it, that is the end of the next pass.

The backend actor passes the clocks, and calls `step` when it is due.
"""

from collections.abc import Callable
from contextlib import closing

from trioetcd.actors.backend.engine import Engine

# Limits of a step.  Each step maps the file and finds its place again, so short steps make a pass
# expensive.
SCRUB_BYTES, SCRUB_SECONDS = 4 << 20, 0.005
SCRUB_SHARE = 0.003  # of a CPU core
MAX_SCRUB_CHARGE = 0.05  # CPU seconds for one step; see `scrub_pause`
MIN_SCRUB_PAUSE = 0.04  # seconds between steps
HURRIED_SCRUB_PAUSE = 0.01  # seconds between the steps of a hurried pass


class Scrub:
    """The passes over one database, and the time of the next step."""

    def __init__(
        self,
        engine: Engine,
        interval: float,
        now: Callable[[], float],
        cpu_seconds: Callable[[], float],
    ) -> None:
        """`interval` is the pause before each pass, in seconds."""
        self._engine = engine
        self._interval = interval
        self._now = now
        self._cpu_seconds = cpu_seconds
        self.due_at = now() + interval
        self.is_hurried = False

    def hurry(self) -> None:
        """Finish the pass outside of the budget, because it verifies a defragmentation's copy.

        Such a pass uses about a third of a CPU core.
        """
        self.is_hurried, self.due_at = True, self._now()

    def skip_pass(self) -> None:
        """Wait for the next pass, because the database is known to be damaged."""
        self._schedule(MIN_SCRUB_PAUSE, has_more=False)

    def step(self) -> bool:
        """Verify the next part, and return False at the end of the pass, like a cursor.

        Raises:
            DatabaseDamaged: which ends the pass, too.
        """
        before, has_more = self._cpu_seconds(), False
        try:
            has_more = self._verify()
        finally:
            self._schedule(scrub_pause(self._cpu_seconds() - before), has_more=has_more)
        return has_more

    def _verify(self) -> bool:
        """Returns False at the end of a pass."""
        size, began = 0, self._now()
        with closing(self._engine.scrub()) as parts:
            for part in parts:
                size += part
                if size >= SCRUB_BYTES or self._now() - began >= SCRUB_SECONDS:
                    return True
        return False

    def _schedule(self, pause: float, *, has_more: bool) -> None:
        if not has_more:
            self.is_hurried, pause = False, max(pause, self._interval)
        self.due_at = self._now() + (HURRIED_SCRUB_PAUSE if self.is_hurried else pause)


def scrub_pause(cpu_seconds: float) -> float:
    """Return the pause after a step of the scrub that keeps it within SCRUB_SHARE.

    The charge is limited, or a garbage collection within the step would stop the scrub for minutes.
    """
    return max(MIN_SCRUB_PAUSE, min(cpu_seconds, MAX_SCRUB_CHARGE) / SCRUB_SHARE)
