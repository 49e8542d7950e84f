"""Creates the keys that stand for a holder under its lease, and waits for their deletion."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager

from trioetcd.client import txn
from trioetcd.client.errors import LeaseLost
from trioetcd.client.kv import KV
from trioetcd.client.lease import Lease
from trioetcd.client.recipes.settle import settle
from trioetcd.client.transport.endpoints import Endpoints
from trioetcd.client.values import Value
from trioetcd.client.watch import Watch, WatchRange
from trioetcd.wire.errors import LeaseNotFound

KEY_IS_GONE = "its key was deleted, or the lease revoked"


async def create_key(
    client: KV,
    key: bytes,
    value: Value,
    lease: Lease,
    deadline: float,
    conflicts: Sequence[tuple[bytes, bytes]] = (),
) -> int | None:
    """Create a key that lasts as long as the lease, and return the revision of its creation.

    Returns None if the key exists under another lease, or if any key exists in one of the ranges
    in `conflicts`.  Raises LeaseLost, or as `settle` does.
    """
    with reporting_loss(lease, key):
        done, _ = await settle(
            client,
            when=[txn.key(key).is_absent, *(txn.Key(*keys).is_absent for keys in conflicts)],
            then=[txn.put(key, value, lease=lease)],
            otherwise=[txn.get(key)],
            deadline=deadline,
        )
    if (found := done.get(key)) is None:
        return done.revision if done.succeeded else None
    return found.create_revision if found.lease_id == lease.id else None


@contextmanager
def reporting_loss(lease: Lease, key: bytes) -> Iterator[None]:
    """Raise LeaseLost if a put in the block finds that the lease has ended."""
    try:
        yield
    except LeaseNotFound as error:
        raise LeaseLost(lease.id, "it was revoked, or has expired", key) from error


async def until_deleted(endpoints: Endpoints, key: bytes, created: int, seen: int) -> None:
    """Wait, also through outages, until the key that was created at revision `created` is deleted.

    `seen` is a revision at which the key existed.  The watch starts there and not at the next
    revision, because Go's etcd 3.4.23 and 3.5.1 silently omit a deletion at a watch's first
    revision if the history was compacted up to exactly that revision.
    """
    while True:
        wanted = WatchRange(key, start_revision=seen, puts=False, relist=True, starts_in_past=True)
        batch = await Watch(endpoints, wanted).once()
        if batch.listing is None or all(kv.create_revision != created for kv in batch.listing):
            return
        seen = batch.revision
