"""The arguments of `Client.queue`: in which order items run, and how they are retried."""

from __future__ import annotations

from datetime import timedelta
from math import inf

from trioetcd.client.durations import duration_seconds
from trioetcd.client.errors import DoNotRetry, RetryLater
from trioetcd.client.recipes.causes import CRASHED
from trioetcd.client.recipes.queue.protocol.keys import Attempt

MAX_DOUBLINGS = 64  # of the delay, so that the number cannot overflow
NEVER = inf  # the delay that a job requests with `DoNotRetry`


def requested_delay(error: BaseException | None) -> float | None:
    """The seconds after which a failed job wants its retry, or None if the policy decides.

    If several of the job's tasks have made a request, the longest delay wins.
    """
    if isinstance(error, BaseExceptionGroup):
        delays = map(requested_delay, error.exceptions)
        return max((delay for delay in delays if delay is not None), default=None)
    if isinstance(error, DoNotRetry):
        return NEVER
    return error.delay if isinstance(error, RetryLater) else None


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

    def failed(
        self, attempt: Attempt, at: float, error: str, requested: float | None = None
    ) -> Attempt:
        """The record of an attempt that has failed at this time.  See `requested_delay`."""
        number, is_final = attempt.number, requested == NEVER
        delay = min(self._first * 2.0 ** min(number - 1, MAX_DOUBLINGS), self._longest)
        is_dead = is_final or number >= (self._max_attempts or inf)
        # A dead item's due time only says when a dead letter that was refused is written again.
        if requested is not None and not is_dead:
            delay = requested
        return Attempt(
            number,
            attempt.started,
            is_settled=True,
            due=at + delay,
            fatal_error=error if is_dead else "",
            is_final=is_final,
        )

    def crashed(self, attempt: Attempt) -> Attempt:
        """Like `failed`.  The wait for the lease to expire counts towards the delay.

        Most crashes are no item's fault, so a first attempt raises suspicion only if the second
        will be the last.
        """
        is_suspect = attempt.number > 1 or self._max_attempts == 2
        return self.failed(attempt, attempt.started, CRASHED)._replace(is_suspect=is_suspect)
