"""A restart of all members, which makes each of them forget what it has only in memory.

Clients write while the members stop and start one after another.  The member that stops first thus
lacks some writes.  If it also starts first, it is alone with the machines that its cluster has
refused, since those keep running.
"""

from collections.abc import Sequence

import trio

from tests.sim.operators.site import Machine, Site

ELECTION_SECONDS = 3.0  # after a member has stopped or started
SILENCE_SECONDS = 10.0  # longer than the request timeout, after which a peer counts as gone


async def restart_all(site: Site, stops: Sequence[Machine], starts: Sequence[Machine]) -> None:
    """Stop and start machines in these orders.  No write has to succeed, but none may be lost."""
    for machine in stops:
        await machine.stop()
        if machine is not stops[-1]:
            await trio.sleep(SILENCE_SECONDS if machine is stops[-2] else ELECTION_SECONDS)
            await site.try_write(stops[-1])
    for machine in starts:
        machine.start()
        await trio.sleep(ELECTION_SECONDS)
        await site.try_write(starts[0])
