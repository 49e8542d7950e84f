"""A leader's duty: makes its lessor the primary one, which lets leases expire."""

import trio

from trioetcd.actors.apply.actor import MvccActor
from trioetcd.actors.lease.actor import Lessor
from trioetcd.actors.raft.core.raft import Raft


async def let_leases_expire(lessor: Lessor, core: Raft, mvcc: MvccActor, term: int) -> None:
    """The lessor begins to lead after all entries of earlier leaders are applied.

    They may have revoked a lease, which this member would otherwise renew for a client and then
    delete.
    """
    await mvcc.wait_applied(core.log.last_index)
    lessor.lead(term)
    try:
        await trio.sleep_forever()
    finally:
        lessor.follow()
