"""Pins: revisions that are being read over several steps.

Compaction removes no row that is visible at a pinned revision, even when new reads there are
refused already.
"""

from collections.abc import Iterator
from contextlib import contextmanager


class Pin:
    """Keeps the rows of a revision for one reader."""

    __slots__ = ("_pins", "revision")

    def __init__(self, pins: Pins, revision: int) -> None:
        self.revision = revision
        self._pins: Pins | None = pins

    @property
    def is_held(self) -> bool:
        return self._pins is not None

    def release(self) -> None:
        """Let compaction remove the revision's rows.  A second call has no effect."""
        if self._pins is not None:
            pins, self._pins = self._pins, None
            pins.unpin(self.revision)


class Pins:
    """All pins of a store, counted by revision."""

    def __init__(self) -> None:
        self._readers: dict[int, int] = {}  # revision -> readers

    def __len__(self) -> int:
        """Return the number of pins."""
        return sum(self._readers.values())

    def pin(self, revision: int) -> Pin:
        """Keep the rows that are visible at `revision` until the pin is released.

        Call it in the step that has found the revision readable.  A compaction in between would
        remove the rows.
        """
        self._readers[revision] = self._readers.get(revision, 0) + 1
        return Pin(self, revision)

    @contextmanager
    def pinned(self, revision: int) -> Iterator[None]:
        """Pin `revision` while the block runs."""
        pin = self.pin(revision)
        try:
            yield
        finally:
            pin.release()

    def unpin(self, revision: int) -> None:
        """Remove one pin; called by `Pin.release`."""
        self._readers[revision] -= 1
        if not self._readers[revision]:
            del self._readers[revision]

    def lowest(self, otherwise: int) -> int:
        """Return the lowest of the pinned revisions and `otherwise`."""
        return min([otherwise, *self._readers])

    def below(self, revision: int) -> bool:
        """Return whether a revision before this one is pinned."""
        return any(pinned < revision for pinned in self._readers)
