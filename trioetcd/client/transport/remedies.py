"""Ends the calls at an endpoint that does not serve, and tests whether a new connection does.

Such a *trial* connection goes to the same address, where a load balancer may choose another member.
"""

import trio

from trioetcd.client.transport.health import (
    MOVE_SECONDS,
    REPEAT_SECONDS,
    Condition,
    condition_after,
)
from trioetcd.client.transport.probes import PLAIN
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.channel import Channel
from trioetcd.wire.grpc.client.connection import ChannelConnection
from trioetcd.wire.grpc.health_probe import PROBE_FIELDS
from trioetcd.wire.http2.headers import Headers

# Methods that may be repeated at another member, even if the first one has seen the request.
READS = {
    *("Range", "LeaseTimeToLive", "LeaseLeases", "MemberList", "Status", "Hash", "HashKV"),
    *("AuthStatus", "Authenticate", "UserGet", "UserList", "RoleGet", "RoleList"),
    *("Leader", "Check", "List", "RangeStream", "Watch", "LeaseKeepAlive", "Observe"),
}
# These are never interrupted: they take long, and may be the reason why their member stalls.
_CHORES = {"Defragment", "Compact", "Hash", "HashKV", "Snapshot"}


def interrupt_calls(channel: Channel, reason: str, *, also_writes: bool) -> None:
    """Fail the open reads and streams as if the connection had broken.  Probes continue."""

    def should_end(path: str, metadata: Headers) -> bool:
        method = path.rpartition("/")[2]
        is_probe = metadata[: len(PROBE_FIELDS)] == PROBE_FIELDS
        if is_probe or method in _CHORES:
            return False
        return also_writes or method in READS

    channel.interrupt(should_end, f"{channel.address} does not serve: {reason}")


async def only_trial_serves(trial: ChannelConnection, channel: Channel) -> bool:
    """Whether a trial connection serves, and the channel's own does not recover just afterwards."""
    if not await serves(trial):
        return False
    shortest_pause, _ = REPEAT_SECONDS
    with trio.move_on_after(MOVE_SECONDS) as patience:
        while not await serves(await channel.usable_connection()):  # noqa: ASYNC110
            await trio.sleep(shortest_pause)
    return patience.cancelled_caught


async def serves(connection: ChannelConnection) -> bool:
    """Whether the member has heard from a majority, and applied all that was committed before."""
    if not connection.protocol.has_capacity():
        return False
    try:
        await connection.call(PLAIN.path, PLAIN.request, PLAIN.metadata)
    except EtcdError as error:
        return condition_after(error) is Condition.SERVING
    return True
