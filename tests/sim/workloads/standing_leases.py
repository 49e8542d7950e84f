"""Leases that never expire, so that every restart, snapshot and election has some to carry over."""

from contextlib import suppress

import trio

from tests.sim.checks.history import Put
from tests.sim.checks.violations import EarlyExpiry
from tests.sim.workloads.client import HOUR, LEASED, RETRY_SECONDS, Client, LeasedKey
from trioetcd.wire.errors import EtcdError, LeaseExists, LeaseNotFound

LEASES = (901, 902)  # ids that no other workload uses
TTL = int(1000 * HOUR)
SHARED = LEASED + b"shared"  # a key that moves from lease to lease, and sometimes has none


class StandingLeases:
    """Each lease has a key of its own."""

    def __init__(self) -> None:
        self._held = [LeasedKey(one, TTL, LEASED + b"%d" % one) for one in LEASES]

    async def grant(self, client: Client) -> None:
        for held in self._held:
            with suppress(LeaseExists):
                await _insist(client, "Lease/LeaseGrant", ID=held.lease, TTL=TTL)
            await client.do(Put(held.key, client.short_value(), held.lease))
            client.notes.leases.append(held)

    async def move_key(self, client: Client) -> None:
        await client.do(Put(SHARED, client.short_value(), client.rng.choice((0, *LEASES))))

    async def revoke_one(self, client: Client) -> LeasedKey | None:
        """Return the lease if its revoke was acknowledged.  Raises EarlyExpiry."""
        for held in self._held:
            if held.revoked is None:
                with suppress(EtcdError):
                    await self._revoke(client, held)
                    return held
                break
        return None

    async def revoke_rest(self, client: Client) -> None:
        """Raises EarlyExpiry."""
        for held in self._held:
            with suppress(EtcdError):
                await self._revoke(client, held)
                continue
            with suppress(LeaseNotFound):
                await _insist(client, "Lease/LeaseRevoke", ID=held.lease)

    async def _revoke(self, client: Client, held: LeasedKey) -> None:
        is_first = held.revoked is None
        held.revoked = held.revoked or trio.current_time()
        try:
            await client.rpc("Lease/LeaseRevoke", ID=held.lease)
        except LeaseNotFound:
            if is_first:
                raise EarlyExpiry(f"{held} is gone before its first revoke") from None


async def _insist(client: Client, method: str, **fields: int) -> None:
    """Repeat a call until it succeeds, or is refused because of the lease."""
    while True:
        try:
            await client.rpc(method, **fields)
        except LeaseExists, LeaseNotFound:
            raise
        except EtcdError:
            await trio.sleep(RETRY_SECONDS)
        else:
            return
