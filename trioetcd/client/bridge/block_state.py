"""The state machine of a block whose body runs outside Trio: what to cancel, release and raise.

A lock is an async context manager of the Trio client, its *manager*.  When its lease is lost, the
body of the `with` statement has to stop, because another program may get the lock.  Trio cancels
every await of the body.  But the body may run on another *host*, which is asyncio or a thread.
asyncio cancels once, and `wait_for` may drop that; a thread cannot be cancelled, but a signal
handler can raise at any line.  The adapters for these hosts, the *bridges*, report their events
here, and act on the answers.  Queue items and caches have managers too, and use the same rules.

                 enter          lose
      ENTERING ────────► HELD ───────► LOST
          └───────────────┴─────────────┴─────► ENDED    by end, cancel or close

For example, a leader loses its lease (`lose`), and its task is cancelled.  `wait_for` drops the
cancellation, so the task is still WORKING, and its next call is refused.  The error ends the body
(`end`).  During the revoke request, the program cancels the task (`cancel`).  The `with` statement
then raises that cancellation, and not the manager's LeaseLost.

After a loss, the `finally` clauses of an asyncio body may still send calls for a short while, or
they could not clean up.  The lock does not protect those calls, just as in a shielded Trio scope.

Each event records a fact that is never taken back, and each answer follows from the facts alone.
So a loss is not used up by reporting it, and a bridge that is interrupted between an event and its
action loses nothing: Trio's side finds the fact later, and acts on it.  Two threads share the state
without a lock, which a signal handler could otherwise find held.  `end` therefore sets `_has_ended`
last, so that the other thread never sees a finished body without its error.

Pure: callers pass the time.  docs/guarantees.md has the contract.
"""

from collections.abc import Iterable
from enum import Enum, auto

from trioetcd.client.errors import LeaseLost

CLEANUP_SECONDS = 10.0  # after a loss, for the `finally` clauses of an asyncio body


class Phase(Enum):
    ENTERING = auto()
    HELD = auto()
    LOST = auto()  # the body still runs, and has to be stopped
    ENDED = auto()


class Activity(Enum):
    """What a task of a lost block is doing."""

    WORKING = auto()  # it has dropped its cancellation, or cannot be cancelled
    UNWINDING = auto()  # a cancellation is on its way, or it runs `finally` and `except` clauses
    HELPING = auto()  # an uncancelled child task, as of `shield`; it may work or clean up


class Release(Enum):
    """How the manager exits.  A queue, for example, removes its item only after a RETURN."""

    RETURN = auto()
    RAISE = auto()  # with the body's error
    CANCEL = auto()  # by the manager's own cancellation, from which it makes LeaseLost
    ABANDON = auto()  # by a cancellation from outside, which also cuts entering and exiting short


class BlockState:
    """One `with` statement, or one call of a job's function."""

    def __init__(self, background: BaseException | None = None, *, is_cancellable: bool) -> None:
        """`is_cancellable`: whether the host can stop the body other than by refusing its calls."""
        self.background = background  # was already being handled when the statement began
        self.is_entered = False
        self.has_begun = False
        self.is_closed = False
        self.error: BaseException | None = None  # of the body
        self.cancellation: BaseException | None = None  # of the host
        self._is_cancellable = is_cancellable
        self._lease_id = 0
        self.lost_at: float | None = None
        self._has_ended = False

    # -- Events

    def enter(self, lease_id: int) -> None:
        """The manager has been entered.  `lease_id` is 0 if no lease protects the body."""
        self._lease_id = lease_id
        self.is_entered = True

    def begin(self) -> None:
        """The host has got the manager's value, and runs the body next."""
        self.has_begun = True

    def lose(self, now: float) -> None:
        """The manager has cancelled its block, or the clock shows that the lease may expire."""
        if self.phase is Phase.HELD:
            self.lost_at = now

    def cancel(self, cancellation: BaseException) -> None:
        """The host has interrupted the statement.  Its body has ended, or has not begun."""
        self.cancellation = cancellation

    def end(self, error: BaseException | None) -> None:
        """The body has returned or raised.  What is not an `Exception` is the host's."""
        self.error = error
        while error is not None and self.reports_loss(error):
            error = error.__context__  # a refused call in a `finally` clause may have hidden Ctrl-C
        is_new = error is self.error or error is not self.background
        if is_new and error is not None and not isinstance(error, Exception):
            self.cancel(error)
        self._has_ended = True

    def close(self) -> None:
        """The client closes under the block."""
        self.is_closed = True

    @property
    def phase(self) -> Phase:
        if self._has_ended or self.is_closed or self.cancellation is not None:
            return Phase.ENDED
        if self.lost_at is not None:
            return Phase.LOST
        return Phase.HELD if self.is_entered else Phase.ENTERING

    # -- What to cancel

    def cancels(self, task: Activity, now: float) -> bool:
        """Whether to cancel a task again.  A task of `gather` can still work after the end."""
        if self.lost_at is None or task is Activity.HELPING:
            return False
        return task is Activity.WORKING or self._is_overdue(now)

    def refuses(self, caller: Activity, others: Iterable[Activity], now: float) -> bool:
        """Whether a call must not be sent.  `others` are the activities of the block's other tasks.

        A HELPING task may call for any of them, so it is refused if any is still WORKING.
        """
        if self.lost_at is None:
            return False
        suspects = others if caller is Activity.HELPING else [caller]
        return self._is_overdue(now) or Activity.WORKING in suspects

    def _is_overdue(self, now: float) -> bool:
        assert self.lost_at is not None
        return self.phase is Phase.LOST and now >= self.lost_at + CLEANUP_SECONDS

    # -- What to release

    @property
    def release(self) -> Release | None:
        """None while the manager must stay open, so that no lock is released under a running body.

        There are two exceptions.  If the client closes, the lease counts as lost, and is left to
        expire.  And a failed manager may have nothing to release; see `_exits_early`.
        """
        if self.is_closed or self.cancellation is not None:
            return Release.ABANDON
        if self._exits_early:
            return Release.CANCEL
        if not self._has_ended:
            return None
        if self.error is not None and not self.reports_loss(self.error):
            return Release.RAISE
        return Release.RETURN if self.lost_at is None else Release.CANCEL

    @property
    def withdraws(self) -> bool:
        """Whether the manager should hand back what it has claimed, because no body will run."""
        return self.cancellation is not None and not self.has_begun

    @property
    def _exits_early(self) -> bool:
        """Whether a failed manager without a lease, such as a cache, exits under a thread's body.

        That releases nothing, and the exit raises the error with which the body's calls then fail.
        """
        return self.lost_at is not None and not self._lease_id and not self._is_cancellable

    # -- What to raise

    def outcome(self, failure: BaseException | None) -> BaseException | None:
        """What the statement raises, if the manager's exit has raised `failure`."""
        if self.cancellation is not None:
            return self.cancellation
        if self.error is not None and (self.is_closed or self._exits_early):
            return self.error  # the manager has had no chance to suppress it
        return failure

    def reports_loss(self, error: BaseException) -> bool:
        """Whether the error only says that this block is lost, as that of a refused call does."""
        if isinstance(error, BaseExceptionGroup):
            return all(map(self.reports_loss, error.exceptions))
        is_lost = self.lost_at is not None
        return is_lost and isinstance(error, LeaseLost) and error.lease_id == self._lease_id
