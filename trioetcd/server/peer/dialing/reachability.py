"""Records why a member cannot be reached, for the log and for the metrics that `doctor` reads."""

from collections.abc import Callable
from typing import NamedTuple

import trio

from trioetcd.server.peer.protocol import Objection
from trioetcd.wire.net.network import DialStep
from trioetcd.wire.support.log import Log

# A failure is reported after so many attempts in a row or, if attempts time out, so many seconds.
REPORT_FAILURES, REPORT_SECONDS = 5, 2.0
LONG_SECONDS = 55.0  # until a second warning; longer than a restart should take
MAX_REASONS = 8  # different failures that are logged, until the member is reached


class DialFailure(NamedTuple):
    """The step at which an attempt to reach a member has failed, and the error's text."""

    step: DialStep
    error: str
    objection: Objection | None = None  # with which the other member has refused this one


class Reachability:
    """The failures to reach one member at its peer URLs, since it was last reached there."""

    def __init__(self, log: Log, name: Callable[[], str], urls: tuple[str, ...]) -> None:
        self._log = log
        self._name = name
        self.urls = urls
        self.clear()

    def clear(self) -> None:
        """Record that the member was reached."""
        self.failing_step: DialStep | None = None  # set once the failures have lasted
        self.error = ""  # of the latest failure, likewise
        self.objection: Objection | None = None  # likewise
        self._count = 0
        self._since = 0.0
        self._logged: set[DialFailure] = set()
        self._is_long_logged = False

    def note(self, failure: DialFailure, *, is_connected: bool) -> None:
        """Record a failure.  `is_connected`: messages still reach the member in another way."""
        now = trio.current_time()
        if not self._count:
            self._since = now
        self._count += 1
        if self._count < REPORT_FAILURES and now - self._since < REPORT_SECONDS:
            return
        self.failing_step, self.error, self.objection = failure
        if failure not in self._logged and len(self._logged) < MAX_REASONS:
            self._logged.add(failure)
            self._warn("prober detected unhealthy status", failure)
        if now - self._since >= LONG_SECONDS and not (self._is_long_logged or is_connected):
            self._is_long_logged = True
            self._warn("a member has been unreachable for a long time", failure)

    def _warn(self, text: str, failure: DialFailure) -> None:
        self._log.warning(
            text,
            peer_name=self._name(),
            urls=list(self.urls),
            step=failure.step.value,
            error=failure.error,
        )
