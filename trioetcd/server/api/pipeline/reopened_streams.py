"""Ends the loop in which Go's client reopens a stream at a member that refuses clients.

After UNAVAILABLE, Go's client opens a watch, a renewal of a lease or the download of a snapshot
again, at its next endpoint, and tells the application nothing.  That is right if it has another
endpoint.  If it has none, it comes back for ever, in many releases without a pause.

A member cannot know a client's endpoints, but it sees the loop: the same request on the same
connection, again and again, right after each refusal.  It slows such a loop down.  After as long as
etcd lets a stream wait for a leader, it sends an error that reaches the application:

- A watch that requires a leader gets `no leader`, which its application is prepared for.
- A renewal or a snapshot gets the cause, with a status after which Go's client gives up.

Two loops go on.  Go's client promises that a watch which does not require a leader outlasts any
outage, so many programs would never watch again.  And a renewal with a deadline ends by itself,
whereas a client that renews one lease in rapid calls at all members would look like a loop.
Source: etcd client/v3/watch.go (run), lease.go (KeepAliveOnce), maintenance.go (Snapshot).
"""

from collections import OrderedDict
from typing import NamedTuple

import trio

from trioetcd.wire.errors import EtcdError, NoLeader, Refused, Status
from trioetcd.wire.grpc.go_clients import is_go_client
from trioetcd.wire.grpc.metadata import wants_leader
from trioetcd.wire.grpc.server.service import Context, ServerStream

WATCH = "/etcdserverpb.Watch/Watch"
KEEP_ALIVE = "/etcdserverpb.Lease/LeaseKeepAlive"
SNAPSHOT = "/etcdserverpb.Maintenance/Snapshot"
PAUSE_SECONDS = 0.1  # before each further refusal in a loop; also the wait for a first request
# From a refusal to the next stream of its loop: Go's longest pause of 0.1 s, and a round trip.
RETURN_SECONDS = 0.4


class _Request(NamedTuple):
    client_address: str
    path: str
    message_hash: int


class _Loop(NamedTuple):
    began_at: float
    refused_at: float  # the last time


class ReopenedStreams:
    """The streams that this member has refused within the last RETURN_SECONDS."""

    def __init__(self, patience: float) -> None:
        """A loop may end after `patience` seconds."""
        self._patience = patience
        self._loops: OrderedDict[_Request, _Loop] = OrderedDict()  # ordered by `refused_at`

    async def error_for(self, stream: ServerStream, refusal: EtcdError) -> EtcdError:
        """The error for a stream that the member refuses as it opens."""
        context = stream.context
        if context.path not in (WATCH, KEEP_ALIVE, SNAPSHOT) or not is_go_client(context.metadata):
            return refusal
        message = None
        with trio.move_on_after(PAUSE_SECONDS):
            message = await stream.receive()
        if message is None:
            return refusal
        lasted = await self._pace(_Request(context.peer.address, context.path, hash(message)))
        return refusal if lasted < self._patience else _final_error(context, refusal)

    async def _pace(self, request: _Request) -> float:
        """Pause if the request is in a loop, and return the seconds that its loop has lasted."""
        began_at = trio.current_time()
        self._forget_refused_before(began_at - RETURN_SECONDS)
        if loop := self._loops.pop(request, None):
            began_at = loop.began_at
            await trio.sleep(PAUSE_SECONDS)
        now = trio.current_time()
        self._loops[request] = _Loop(began_at, now)
        self._loops.move_to_end(request)  # an equal request may have come during the pause
        return now - began_at

    def _forget_refused_before(self, time: float) -> None:
        while self._loops and next(iter(self._loops.values())).refused_at < time:
            self._loops.popitem(last=False)


def _final_error(context: Context, refusal: EtcdError) -> EtcdError:
    """The error for a loop that has lasted too long; `refusal` lets it go on."""
    if context.path == WATCH:
        return NoLeader() if wants_leader(context.metadata) else refusal
    if context.path == KEEP_ALIVE and context.timeout is not None:
        return refusal
    return Refused(Status.FAILED_PRECONDITION, refusal.text)
