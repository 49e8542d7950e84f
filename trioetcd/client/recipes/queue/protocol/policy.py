"""The arguments of `Client.queue`: in which order items run, and how they are retried."""

from contextlib import suppress
from datetime import timedelta
from math import inf
from typing import NamedTuple

from trioetcd.client.durations import duration_seconds
from trioetcd.client.errors import DoNotRetry, RetryLater, retry_seconds
from trioetcd.client.recipes.causes import CRASHED, causes_of
from trioetcd.client.recipes.queue.protocol.keys import Attempt

MAX_DOUBLINGS = 64  # of the delay, so that the number cannot overflow
MIN_DEFERRAL_SECONDS = 0.002  # so that the item's next retry key differs from its last
NEVER = inf  # the delay that a job requests with `DoNotRetry`


class RetryRequest(NamedTuple):
    """What a job has asked for with its exception."""

    delay: float | None = None  # seconds until the retry, or None if the policy decides
    is_bug: bool = True  # it has raised more than a valid `RetryLater`
    counts_as_attempt: bool = True


def retry_request_of(error: BaseException | None) -> RetryRequest:
    """If several of the job's tasks have made a request, the longest delay wins.  Never raises."""
    with suppress(Exception):
        if requests := [_single_request(one) for one in causes_of(error)]:
            return RetryRequest(
                max((one.delay for one in requests if one.delay is not None), default=None),
                any(one.is_bug for one in requests),
                any(one.counts_as_attempt for one in requests),
            )
    return RetryRequest()


def _single_request(error: Exception) -> RetryRequest:
    if isinstance(error, DoNotRetry):
        return RetryRequest(NEVER)
    if isinstance(error, RetryLater):
        with suppress(Exception):  # a subclass may have any attributes, or none
            delay, counts = retry_seconds(error), bool(error.count_attempt)
            return RetryRequest(delay, is_bug=False, counts_as_attempt=counts)
    return RetryRequest()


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
        """The record of an attempt that has failed.  `requested` is the job's own delay, if any."""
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
            error="" if is_dead else error,
        )

    def deferred(self, attempt: Attempt, at: float, delay: float) -> Attempt:
        """The record of an attempt that does not count."""
        due = at + max(delay, MIN_DEFERRAL_SECONDS)
        return Attempt(attempt.number - 1, attempt.started, is_settled=True, due=due)

    def crashed(self, attempt: Attempt) -> Attempt:
        """Like `failed`.  The wait for the lease to expire counts towards the delay.

        Most crashes are no item's fault, so a first attempt raises suspicion only if the second
        will be the last.
        """
        is_suspect = attempt.number > 1 or self._max_attempts == 2
        return self.failed(attempt, attempt.started, CRASHED)._replace(is_suspect=is_suspect)
