"""Judges whether an endpoint serves, and what to do if not.  For the client and the gRPC proxy.

A member whose disk hangs answers pings and serializable reads, and so does a member that is cut off
from its peers.  A reverse proxy answers pings even for a frozen member.  So only *progress* counts:
a response for which the member had to hear from a majority, and to apply what it has committed.

An endpoint that owes a response and makes no progress gets a *probe*, a linearizable read.  For
example, when a follower's disk hangs:

    0 s   A put is sent, and gets no response.
    1 s   The probe is sent.
    2 s   The probe is overdue, so the other endpoints are probed for comparison.
    3 s   The endpoint is SLOW.  If another one serves, new calls, reads and streams go there.
    5 s   It is STALLED.  If another endpoint serves, the put is given up.  Otherwise a second
          connection is tried, which a load balancer may give to another member.
    7 s   Even without an alternative, reads and streams end, so that their owners know of the
          outage.  If the member responds to nothing at all, writes end too.

The endpoint is used again once it answers a probe in time.  A client without calls, watches or
leases sends no probes.

Three rules keep this from making a bad day worse.  A caller's timeout is never a verdict, only a
reason for a probe.  Work moves only to an endpoint that has done better in the meantime, so in a
cluster that is slow or leaderless as a whole it stays where it is.  And no verdict repeats a write:
an interrupted call fails as if its connection had broken, and `classify` decides the rest.

Pure: callers pass the time.  `prober.py` sends the probes, and `endpoint.py` applies the remedies.
"""

from collections.abc import Iterable
from enum import Enum, IntEnum, auto
from math import inf

from trioetcd.wire.errors import EtcdError, LeaderChanged, NoLeader, NotSupportedForLearner
from trioetcd.wire.grpc.client.errors import NotGRPC
from trioetcd.wire.grpc.client.failures import Fate, classify

DOUBT_SECONDS = 1.0  # without progress on a call, before a probe
QUIET_SECONDS = 4.0  # without progress, before a probe for the sake of open streams
REPEAT_SECONDS = 0.1, 1.0  # the bounds of the pause between two probes
# For which a probe has been unanswered.  etcd itself gives a read up after 7 s.
SLOW_SECONDS, STALLED_SECONDS, GIVE_UP_SECONDS = 2, 4, 6
# How long an endpoint may refuse probes before reads and streams move, and before writes end.
# Members hear of a new leader at slightly different times.
MOVE_SECONDS, ABANDON_SECONDS = 0.5, 3.0
RECONNECT_SECONDS = 0.25, 30.0  # the bounds of the growing pause between two trial connections
MEMORY_SECONDS = 60.0  # for which a late response or a trial connection is remembered


class Condition(IntEnum):
    """The verdict on an endpoint; a greater one is better."""

    UNREACHABLE = auto()
    LEARNER = auto()
    STALLED = auto()
    REFUSING = auto()  # its database is damaged, or its disk is full
    LEADERLESS = auto()
    SLOW = auto()
    SERVING = auto()


class Remedy(Enum):
    """What to do about the calls that are open at an endpoint."""

    WAIT = auto()
    END_READS = auto()  # and streams, which can all continue elsewhere
    END_ALL = auto()  # also writes, whose outcome is then unknown
    RECONNECT = auto()  # try a second connection, and change to it if it does better


def condition_after(error: EtcdError) -> Condition | None:
    """What an error in response to a probe says about the endpoint; None if nothing."""
    failure = classify(error)
    if isinstance(error, NoLeader):
        return Condition.LEADERLESS
    if isinstance(error, NotSupportedForLearner):
        return Condition.LEARNER
    if isinstance(error, LeaderChanged):
        return None
    if failure.blames_endpoint:
        is_member = failure.fate is Fate.REFUSED and not isinstance(error, NotGRPC)
        return Condition.REFUSING if is_member else Condition.UNREACHABLE
    # Members check permissions after the wait for the majority, so a probe needs no user.
    return Condition.SERVING if failure.fate is Fate.REFUSED else None


class Health:
    """The evidence about one endpoint.  An endpoint counts as serving until there is any."""

    def __init__(self) -> None:
        self.condition = Condition.SERVING
        self.reason = ""  # why it does not serve
        self.requests = 0  # calls and streams that wait for a response
        self.streams = 0  # that are open
        self._asked_at = inf  # since when requests have been waiting
        self._streamed_at = inf  # since when streams have been open
        self._wanted_at = inf  # when a probe is wanted, even if nothing waits any more
        self._progress_at = -inf
        self._probed_at = -inf  # the start of the last probe
        self._judged_at = -inf  # the last evidence for `condition`
        self._troubled_since = inf  # the first sign of the present trouble
        self._waited = 0  # seconds for which the last probe has been unanswered
        self._latency = inf  # of the last probe; inf if it is overdue
        self._is_silent = False  # it does not even answer from its own state
        self._late_at = -inf  # the last response to a probe that came, but came late
        self._reconnected_at = -inf  # the last trial connection, whether or not it has served
        self._reconnect_pause = 0.0  # from then until the next one

    @property
    def is_serving(self) -> bool:
        return self.condition is Condition.SERVING

    # -- Evidence from the callers' requests

    def asked(self, now: float) -> None:
        """Note a request.  `answered` or `failed` must follow."""
        if not self.requests:
            self._asked_at = now
        self.requests += 1
        if self.reason:  # it does not serve, and a probe may show that it has recovered
            self.want_probe(now)

    def answered(self, now: float, is_progress: bool) -> None:
        self.requests -= 1
        if is_progress:
            self._progress_at = now

    def failed(self, now: float, error: EtcdError | None) -> None:
        """Note the end of a request; without an error if its caller has stopped waiting."""
        self.requests -= 1
        if error is None or classify(error).is_transient:
            self.want_probe(self._without_news(self._asked_at) + DOUBT_SECONDS)
        if error is not None:
            self.note_error(now, error)

    def note_error(self, now: float, error: EtcdError) -> None:
        """Believe a member that says it cannot serve.  Check other complaints with a probe."""
        if classify(error).blames_endpoint:
            self.want_probe(now)
            found = condition_after(error)
            if found is not None and found is not Condition.UNREACHABLE:
                self._judge(now, found, str(error))

    def stream_opened(self, now: float) -> None:
        if not self.streams:
            self._streamed_at = now
        self.streams += 1

    # -- Probes

    def want_probe(self, at: float) -> None:
        self._wanted_at = min(self._wanted_at, at)

    @property
    def probe_due(self) -> float:
        """When the next probe is due; never at an endpoint of which nothing is wanted."""
        due = self._wanted_at
        if self.requests:
            due = min(due, self._without_news(self._asked_at) + DOUBT_SECONDS)
        if self.streams:
            due = min(due, self._without_news(self._streamed_at) + QUIET_SECONDS)
        if due < inf and not self.is_serving:
            due = self._judged_at  # at once, apart from the pause
        # The pause between two probes grows to a quarter of the time that the trouble has lasted.
        least, most = REPEAT_SECONDS
        pause = min(max((self._probed_at - self._troubled_since) / 4, least), most)
        return max(due, self._probed_at + pause)

    def _without_news(self, since: float) -> float:
        """Since when a wait that began at `since` has seen neither progress nor a probe."""
        return max(since, self._progress_at, self._probed_at)

    def probe_sent(self, now: float) -> None:
        self._probed_at, self._wanted_at, self._waited = now, inf, 0

    def probe_overdue(self, now: float, seconds: int, is_silent: bool) -> None:
        """Note that the probe has been unanswered for so long, at each full second."""
        if self._progress_at > self._probed_at:
            return  # other calls get through
        self._waited, self._is_silent, self._latency = seconds, is_silent, inf
        self._troubled_since = min(self._troubled_since, now)
        limit = GIVE_UP_SECONDS if self._is_known_as_slow(now) else STALLED_SECONDS
        if seconds >= SLOW_SECONDS:
            is_stalled = seconds >= limit or self.condition is Condition.STALLED
            found = Condition.STALLED if is_stalled else Condition.SLOW
            self._judge(now, found, f"it has not answered a read for {seconds} s")

    def probe_ended(self, now: float, error: EtcdError | None) -> None:
        found = Condition.SERVING if error is None else condition_after(error)
        self._latency = now - self._probed_at
        if found is None:
            self.want_probe(now + DOUBT_SECONDS)
        elif found is not Condition.SERVING:
            self._judge(now, found, str(error))
        elif self._waited >= SLOW_SECONDS:
            self._late_at = now
            self._judge(now, Condition.SLOW, self.reason)
        else:
            self._judge(now, found, "")

    def reconnected(self, now: float) -> None:
        """Note that a trial connection serves, and has replaced the old one."""
        self._judge(now, Condition.SERVING, "")

    def _judge(self, now: float, condition: Condition, reason: str) -> None:
        self.condition, self.reason, self._judged_at = condition, reason, now
        self._troubled_since = inf if self.is_serving else min(self._troubled_since, now)

    def _is_known_as_slow(self, now: float) -> bool:
        return now < self._late_at + MEMORY_SECONDS

    # -- Decisions

    @property
    def is_troubled(self) -> bool:
        """Whether it does not serve, or its probe is overdue."""
        return self._troubled_since < inf

    def needs_comparison(self, now: float) -> bool:
        """Whether to probe the other endpoints: when trouble begins, and while work is stuck."""
        is_new = now < self._troubled_since + SLOW_SECONDS
        return self.is_troubled and (is_new or self.requests + self.streams > 0)

    def is_outdone_by(self, other: Health, now: float) -> bool:
        """Whether work should move to `other`, which has done better during this trouble.

        Slow members take turns at being the slowest.  So `other` must be twice as fast, and mere
        slowness moves no work from an endpoint that has recently responded late.
        """
        if self.condition is Condition.SLOW and self._is_known_as_slow(now):
            return False
        is_delayed = self.condition in (Condition.SLOW, Condition.STALLED)
        if is_delayed and 2 * other._latency > self._waited:
            return False
        return other._judged_at >= self._troubled_since and other.condition > self.condition

    def is_alone_in_trouble(self, now: float, others: Iterable[Health]) -> bool:
        """Whether it has failed for a while, and another endpoint has served meanwhile."""
        has_lasted = now - self._troubled_since >= MOVE_SECONDS
        return has_lasted and any(one.is_serving and self.is_outdone_by(one, now) for one in others)

    def remedy(self, now: float, others: Iterable[Health]) -> Remedy:
        """Decide after each result of a probe.  The first case that applies counts.

        1. Another endpoint does better, so reads move there.  Writes end too if this endpoint is
           stalled, or has refused probes for a while.
        2. The probe was given up, so reads end although they have nowhere better to go.
        3. No other endpoint serves, and this one is worse than slow.  A second connection is tried,
           with a growing pause between two tries.
        """
        if self.condition in (Condition.SERVING, Condition.UNREACHABLE):
            return Remedy.WAIT  # a connection that breaks ends its calls itself
        age, serving = now - self._troubled_since, [one for one in others if one.is_serving]
        is_stalled, is_slow = self.condition is Condition.STALLED, self.condition is Condition.SLOW
        if self.is_alone_in_trouble(now, serving):
            is_hopeless = is_stalled or (age >= ABANDON_SECONDS and not is_slow)
            return Remedy.END_ALL if is_hopeless else Remedy.END_READS
        if self._waited >= GIVE_UP_SECONDS:  # a member that still runs times its writes out itself
            return Remedy.END_ALL if self._is_silent else Remedy.END_READS
        if serving or is_slow or now < self._reconnected_at + self._reconnect_pause:
            return Remedy.WAIT
        self._back_off(now, least=SLOW_SECONDS if is_stalled else RECONNECT_SECONDS[0])
        return Remedy.RECONNECT

    def _back_off(self, now: float, least: float) -> None:
        last = self._reconnect_pause if now < self._reconnected_at + MEMORY_SECONDS else 0.0
        self._reconnected_at = now
        self._reconnect_pause = min(max(2 * last, least), RECONNECT_SECONDS[1])
