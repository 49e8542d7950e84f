"""Durations of requests, for `etcd_server_request_duration_seconds` and `…range_duration_seconds`.

The hot path times no single request: the writes of a batch share their duration, and the short
ranges of a chunk count with their mean.
Source: etcd 3.7.1 server/etcdserver/v3_server.go (requestDurationSec), txn/range.go.
"""

from collections import defaultdict
from functools import cache, partial
from typing import Protocol

from trioetcd.actors.apply.operation import NAMES
from trioetcd.wire.grpc.server.service import UnaryCall
from trioetcd.wire.pb.varint import decode
from trioetcd.wire.support.timing import Histogram, doubling

REQUEST_BOUNDS = doubling(0.001, 14)  # seconds; etcd's
RANGE_BOUNDS = doubling(0.0001, 20)
RANGE, READ_ONLY_TXN = "Range", "ReadonlyTxn"  # the types of requests that are not proposed
_READ_TYPES = {"Range": RANGE, "Txn": READ_ONLY_TXN}  # by method


class Stages(Protocol):
    def durations(self, answered: float) -> dict[str, float]:
        """Seconds spent in each stage of a request, in order."""
        ...


class ReadIndexWait:
    """The `Stages` of reads that have waited for a read index."""

    def __init__(self, seconds: float) -> None:
        self._seconds = seconds

    def durations(self, answered: float) -> dict[str, float]:
        return {"read index": self._seconds}


class RequestTimes:
    """The histograms of one member."""

    def __init__(self) -> None:
        # By type and success.  As in etcd, a write succeeds once it is applied, with any result.
        self.requests: dict[tuple[str, bool], Histogram] = defaultdict(
            partial(Histogram, REQUEST_BOUNDS)
        )
        # By success: the time that the store took, without the wait for a read index.
        self.ranges: dict[bool, Histogram] = defaultdict(partial(Histogram, RANGE_BOUNDS))
        self.responding: Stages | None = None  # of the batch that gets its responses right now

    def note_writes(self, calls: list[UnaryCall], seconds: float, success: bool) -> None:
        """Count a batch of writes, whose types are the names of their methods."""
        methods = [call.method for call in calls]
        for method in set(methods):
            self.requests[_type_at(method.path), success].note(seconds, methods.count(method))

    def note_proposal(self, entry: bytes, seconds: float, success: bool) -> None:
        """Count any other proposed request."""
        self.requests[_type_of(decode(entry, 0)[0]), success].note(seconds)

    def note_refused_reads(self, calls: list[UnaryCall], waited: float) -> None:
        """Count reads that got no read index."""
        for call in calls:
            if call.method.name in _READ_TYPES:
                self.requests[_READ_TYPES[call.method.name], False].note(waited)

    def note_reads(
        self, kind: str, waited: float, reading: float, success: bool, count: int = 1
    ) -> None:
        """Count reads that each waited `waited` seconds and then took `reading` seconds."""
        self.requests[kind, success].note(waited + reading, count)
        if kind == RANGE:
            self.ranges[success].note(reading, count)


@cache
def _type_at(path: str) -> str:
    """etcd's name of the write that a method makes, such as `Put` or `AuthUserAdd`."""
    _, service, name = path.split("/")
    return f"Auth{name.removeprefix('Auth')}" if service == "etcdserverpb.Auth" else name


@cache
def _type_of(tag: int) -> str:
    """etcd's name of the request in an entry, such as `LeaseGrant`."""
    return NAMES.get(tag >> 3, "unknown").title().replace("_", "")
