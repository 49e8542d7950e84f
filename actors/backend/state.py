"""The states of the backend that other tasks act on: its health, and what holds up its commits.

Only wrong checksums and invalid pages count as damage.  A row that makes no sense may also be a
bug that all members share, so it is a suspicion, upon which the whole database is checked:

    INTACT  → SUSPECT   any task has read something that makes no sense
    SUSPECT → INTACT    the check has found nothing, or another database is installed
    SUSPECT → exit      the check has found nothing, but a row does not match the key index
    either  → DAMAGED   a check or the scrub has found damage
    DAMAGED → INTACT    another database is installed; a quarantine alone does not end the damage
"""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from enum import Enum, auto

import trio

from trioetcd.wire.errors import Refused, Status


class DatabaseHealth(Enum):
    """Whether the database can be trusted."""

    INTACT = auto()
    SUSPECT = auto()  # clients are refused until the whole database is checked
    DAMAGED = auto()  # clients are refused, and nothing is applied or committed


class BackendActivity(Enum):
    """The long work, if any, for which the actor's calls have to wait."""

    ROUTINE = auto()
    STALLED = auto()  # a commit waits for disk space, and changes gather in memory
    DEFRAGMENTING = auto()  # a compact copy is written or verified, and takes disk space


class BackendState:
    """The health and the activity of one backend.  Except for `suspect`, the actor changes them.

    Invariant: `damage` is empty unless the health is DAMAGED.
    """

    def __init__(self, damage: str, on_health_change: Callable[[], None]) -> None:
        self.health = DatabaseHealth.DAMAGED if damage else DatabaseHealth.INTACT
        self.damage = damage  # what is wrong with the database, with its name
        self.scrubs = 0  # passes that found no damage
        self.activity = BackendActivity.ROUTINE
        self._on_health_change = on_health_change
        self._impatient: list[trio.CancelScope] = []  # see `unless_stalled`

    # -- Health

    def suspect(self) -> None:
        """Record a doubt about a database that was intact."""
        self.health = DatabaseHealth.SUSPECT
        self._on_health_change()

    def set_damaged(self, damage: str) -> None:
        self.health, self.damage = DatabaseHealth.DAMAGED, damage
        self._on_health_change()

    def set_intact(self) -> None:
        self.health, self.damage = DatabaseHealth.INTACT, ""
        self._on_health_change()

    # -- Activity

    @contextmanager
    def defragmenting(self) -> Iterator[None]:
        self.activity = BackendActivity.DEFRAGMENTING
        try:
            yield
        finally:
            self.activity = BackendActivity.ROUTINE

    def stall(self) -> None:
        """An actor that is cancelled before `resume` stays stalled, and skips its last commit."""
        self.activity = BackendActivity.STALLED
        for scope in self._impatient:
            scope.cancel()

    def resume(self) -> None:
        self.activity = BackendActivity.ROUTINE

    @contextmanager
    def unless_stalled(self) -> Iterator[None]:
        """Cancel the block and raise Refused as soon as the actor is stalled."""
        if self.activity is not BackendActivity.STALLED:
            with trio.CancelScope() as scope:
                self._impatient.append(scope)
                try:
                    yield
                    return
                finally:
                    self._impatient.remove(scope)
        raise Refused(
            Status.RESOURCE_EXHAUSTED,
            "etcdserver: no space left on device for the database's latest changes; free disk "
            "space, or use another member",
        )


def damage_refusal(damage: str) -> Refused:
    return Refused(Status.UNAVAILABLE, f"etcdserver: {damage}")
