"""What befalls servers while clients are at work: each blow ends with the server back at work."""

import os
import signal
from collections.abc import Awaitable, Callable
from random import Random

import trio

from tests.interop.processes import Server
from tests.system.cluster import Cluster
from tests.system.proxy import CUT, LOST

type Blow = Callable[[Random], Awaitable[None]]
STOPPED_SECONDS = 0.5, 3.0
APART_SECONDS = 1.0, 8.0


def to_server(server: Server) -> Blow:
    """It is killed and started again, or stands still for a while."""

    async def blow(rng: Random) -> None:
        if rng.random() < 0.5:
            with trio.CancelScope(shield=True):
                await trio.to_thread.run_sync(server.restart)
            return
        os.kill(server.pid, signal.SIGSTOP)
        try:
            await trio.sleep(rng.uniform(*STOPPED_SECONDS))
        finally:
            os.kill(server.pid, signal.SIGCONT)

    return blow


def to_member(cluster: Cluster) -> Blow:
    """The leader or another is killed, stands still, or is cut off from the others."""

    async def blow(rng: Random) -> None:
        leader = await cluster.leader()
        member = rng.choice([leader, await cluster.follower()])
        kind = rng.choice(("killed", "still", "cut off", "not heard"))
        try:
            if kind == "killed":
                await member.end()
            elif kind == "still":
                member.send(signal.SIGSTOP)
            else:
                rule = CUT if kind == "cut off" else LOST
                cluster.network.isolate([member.name], cluster.members, rule)
            await trio.sleep(rng.uniform(*APART_SECONDS))
        finally:
            cluster.network.heal()
            if member.is_running:
                member.send(signal.SIGCONT)
            else:
                member.start()

    return blow
