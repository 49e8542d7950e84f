"""Programs that compete for a lock, with the client library that users have.

Whatever happens to the cluster, at most one program is inside its block, and each holder's token is
higher than those before.  This needs leases that do not end early, and a client that leaves its
block in time, keeps its place in the queue, and has only one.
"""

import random
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import pairwise

import trio

from tests.seams import open_client
from tests.sim.checks.history import NEVER
from tests.sim.checks.violations import Violation
from tests.sim.workloads.rpc import User
from trioetcd.testing.trace import Trace
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.channel import Backoff, ChannelOptions
from trioetcd.wire.grpc.client.keepalive import ClientKeepAlive
from trioetcd.wire.net.network import Network

LOCK = b"lock"  # its keys begin like this
MEAN_WORK = 0.5  # seconds
IMPATIENT = ChannelOptions(
    connect_seconds=1.0,
    keep_alive=ClientKeepAlive(interval=2.0, timeout=1.0),
    backoff=Backoff(first=0.05, most=0.5),
)


@dataclass(slots=True)
class LockOwnership:
    """The time that one program was inside the block."""

    who: str
    token: int
    began: float
    ended: float = NEVER


async def use_lock(
    who: str,
    network: Network,
    urls: Sequence[str],
    rng: random.Random,
    turns: list[LockOwnership],
    trace: Trace,
    user: User | None = None,
) -> None:
    """Acquire and release the lock until cancelled."""
    name, password = user or (None, None)
    async with open_client(
        *urls, user=name, password=password, network=network, rng=rng, options=IMPATIENT
    ) as client:
        while True:
            await trio.sleep(rng.expovariate(1 / MEAN_WORK))
            try:
                async with client.lock(LOCK, ttl=rng.randrange(2, 5)) as hold:
                    turn = LockOwnership(who, hold.token, trio.current_time())
                    turns.append(turn)
                    trace.note(who, f"holds the lock, {hold.token}")
                    try:
                        await trio.sleep(rng.expovariate(1 / MEAN_WORK))
                    finally:
                        turn.ended = trio.current_time()
                        trace.note(who, "leaves")
            except EtcdError as error:
                trace.note(who, f"has no turn: {error}")


def check_ownerships(turns: Sequence[LockOwnership]) -> None:
    """Raises Violation."""
    for before, after in pairwise(turns):
        if after.began < before.ended:
            raise Violation(f"{before} and {after} hold the lock at once")
        if after.token <= before.token:
            raise Violation(f"{after} has no higher token than {before}")
