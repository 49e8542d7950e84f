"""The arguments of `Client.queue`: in which order items run, and how they are retried."""

from __future__ import annotations

from datetime import timedelta

from trioetcd.client.durations import duration_seconds
from trioetcd.client.recipes.causes import CRASHED
from trioetcd.client.recipes.queue.protocol.keys import Attempt

MAX_DOUBLINGS = 64  # of the delay, so that the number cannot overflow


class RetryPolicy:
    """How often and when a failed item is tried again.  Raises ValueError for wrong arguments."""

    def __init__(
        self,
        max_attempts: int | None = None,
        retry_delay: float | timedelta = 1.0,
        max_retry_delay: float | timedelta = 300.0,
        is_ordered: bool = False,
        is_serial: bool = False,
    ) -> None:
        if max_attempts is not None and (type(max_attempts) is not int or max_attempts < 1):
            raise ValueError(f"`max_attempts` must be None, or 1 or more, not {max_attempts!r}")
        self.is_ordered = is_ordered or is_serial
        self.is_serial = is_serial
        self._max_attempts = max_attempts
        self._first = duration_seconds("retry_delay", retry_delay, 0)
        self._longest = duration_seconds("max_retry_delay", max_retry_delay, 0)
        if self._longest < self._first:
            raise ValueError(
                f"`retry_delay` is {self._first:g} s, which exceeds the `max_retry_delay` of "
                f"{self._longest:g} s: pass both arguments"
            )

    def failed(self, attempt: Attempt, at: float, error: str) -> Attempt:
        """The record of an attempt that has failed at this time."""
        number = attempt.number
        delay = min(self._first * 2.0 ** min(number - 1, MAX_DOUBLINGS), self._longest)
        is_dead = self._max_attempts is not None and number >= self._max_attempts
        return Attempt(
            number,
            attempt.started,
            is_settled=True,
            due=at + delay,
            fatal_error=error if is_dead else "",
        )

    def crashed(self, attempt: Attempt) -> Attempt:
        """Like `failed`.  The wait for the lease to expire counts towards the delay.

        Most crashes are no item's fault, so a first attempt raises suspicion only if the second
        will be the last.
        """
        is_suspect = attempt.number > 1 or self._max_attempts == 2
        return self.failed(attempt, attempt.started, CRASHED)._replace(is_suspect=is_suspect)
