"""The lease table agrees with a simple model after each of many random operations.

The table records which keys belong to which lease, in both directions.  If the two disagree, an
expiring lease deletes another lease's key, or leaves its own behind.  Large transactions make this
harder: they are applied in several steps, and until they are *published*, readers must still see
each lease's old keys, while the transaction itself sees the new ones.

Mistakes show only in certain orders of operations, so the test tries random ones.  The model is one
dict from keys to leases, which it simply copies for the readers when a transaction begins.
"""

import random

import pytest

from tests.actors.lease.world import Rows
from trioetcd.actors.lease.table import LeaseTable

KEYS = [b"a", b"b", b"c", b"d"]  # few keys and leases, so that operations often meet


@pytest.mark.parametrize("seed", range(3))
def test_each_key_is_in_its_lease_and_readers_see_only_what_is_published(seed):
    rng, model = random.Random(seed), TableAndModel()
    for _ in range(600):
        lease, key = rng.randint(1, 3), rng.choice(KEYS)
        seen_before, attachments_before = set(model.visible.items()), model.table.attachments
        match rng.choice(["attach"] * 5 + ["detach", "delete", "transaction", "revoke", "restore"]):
            case "attach" if lease in model.leases:
                model.attach(lease, key)
            case "attach" if not model.is_in_transaction:
                model.grant(lease)
            case "detach":
                model.detach(lease, key)
            case "delete":
                model.detach(model.table.lease_of(key), key)
            case "transaction" if model.is_in_transaction:
                model.publish()
            case "transaction":
                model.begin_transaction()
            case "revoke" if lease in model.leases:
                model.revoke(lease)
            case "restore" if lease in model.leases and rng.random() < 0.3:
                model.restore_snapshot_without(lease)
        model.compare()
        if model.visible.items() - seen_before:  # this counter tells readers to look again
            assert model.table.attachments > attachments_before


class TableAndModel:
    """Applies each operation to a real table, and then to the model."""

    def __init__(self) -> None:
        self.rows = Rows()
        self.table = LeaseTable(self.rows, min_ttl=1)
        self.leases: set[int] = set()
        self.attached: dict[bytes, int] = {}  # the lease of each key
        self.visible = self.attached  # what readers see: an older copy during a transaction

    @property
    def is_in_transaction(self) -> bool:
        return self.visible is not self.attached

    def grant(self, lease: int) -> None:
        self.table.grant(lease, 10)
        self.leases.add(lease)

    def attach(self, lease: int, key: bytes) -> None:
        self.table.attach(lease, key)
        self.attached[key] = lease

    def detach(self, lease: int, key: bytes) -> None:
        self.table.detach(lease, key)
        if self.attached.get(key) == lease:
            del self.attached[key]

    def begin_transaction(self) -> None:
        self.table.begin_unpublished()
        self.visible = dict(self.attached)

    def publish(self) -> None:
        self.table.publish()
        self.visible = self.attached

    def revoke(self, lease: int) -> None:
        keys = [key for key in KEYS if self.attached.get(key) == lease]
        if self.is_in_transaction:  # as a lease with too many keys for one step is revoked
            for key in keys:
                self.table.detach(lease, key)
            self.table.remove(lease)
        else:
            assert self.table.revoke(lease) == keys
        self.leases.remove(lease)
        for key in keys:
            del self.attached[key]

    def restore_snapshot_without(self, lease: int) -> None:
        """The rows hold only leases, so no key is attached afterwards."""
        self.rows.delete("lease", lease.to_bytes(8))
        self.table.restore(self.rows.rows.values())
        self.leases.remove(lease)
        self.visible = self.attached = {}

    def compare(self) -> None:
        assert {lease for lease, _, _ in self.table.leases()} == self.leases
        for key in KEYS:
            assert self.table.lease_of(key) == self.attached.get(key, 0)
        for lease in self.leases:
            expected = [key for key in KEYS if self.visible.get(key) == lease]
            assert self.table.keys_of(lease) == expected
