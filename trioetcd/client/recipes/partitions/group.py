"""The keys of a group of workers, and a worker's copy of them.

    key                     exists while                  value
    NAME/~worker-LEASE      the worker takes partitions   {"partitions": 12} or {"partitions": […]}
    NAME/PARTITION/LEASE    the worker owns the partition empty

LEASE is the id of the worker's lease in hex, and both keys are attached to it.  A partition's key
has the form of a lock's, so `ctl locks` shows it.  Any key with a lease below `NAME/PARTITION/`
*occupies* the partition.  Keys without a lease, such as a program's checkpoints, are ignored.

Pure: `member.py` makes the requests.
"""

import json
from collections.abc import Iterable
from functools import lru_cache
from operator import attrgetter

from trioetcd.client.recipes.partitions.assignment import WorkerId, assign
from trioetcd.client.values import KeyValue
from trioetcd.client.watch import Batch

MAX_PARTITIONS = 100_000
NO_WORKER = 0  # as the owner of a partition that a key of another form occupies
_WORKER = b"~worker-"


def partition_names(partitions: int | Iterable[str]) -> frozenset[str]:
    """Validate the argument `partitions`.  Raises TypeError or ValueError."""
    if isinstance(partitions, bool | str | bytes) or not isinstance(partitions, int | Iterable):
        raise TypeError(f"`partitions` must be a number or a list of names, not {partitions!r}")
    given = partitions if isinstance(partitions, int) else list(partitions)
    count = given if isinstance(given, int) else len(given)
    if not 1 <= count <= MAX_PARTITIONS:
        raise ValueError(f"there must be 1 to {MAX_PARTITIONS:,} partitions, not {count}")
    if isinstance(given, int):
        return _numbered(given)
    names: set[str] = set()
    for name in given:
        if not isinstance(name, str):
            raise TypeError(f"a partition's name must be a string, not {name!r}")
        if not name or b"/" in name.encode():
            raise ValueError(f"a partition's name must not be empty or contain '/': {name!r}")
        if name in names:
            raise ValueError(f"the partition {name!r} is listed twice")
        names.add(name)
    return frozenset(names)


def _numbered(count: int) -> frozenset[str]:
    return frozenset(map(str, range(count)))


def encode_list(names: frozenset[str]) -> bytes:
    """The value of a worker's key."""
    listed = len(names) if names == _numbered(len(names)) else sorted(names)
    return json.dumps({"partitions": listed}, separators=(",", ":")).encode()


@lru_cache(maxsize=16)  # workers with equal lists share one set, which makes comparisons cheap
def _decode_list(value: bytes) -> frozenset[str]:
    """A worker whose value cannot be read lists nothing, so nothing waits for it."""
    try:
        return partition_names(json.loads(value)["partitions"])
    except ValueError, TypeError, KeyError, RecursionError:
        return frozenset()


class Group:
    """A copy of the keys below `prefix`, which is `NAME/`, as they were at `revision`."""

    def __init__(self, prefix: bytes) -> None:
        self.prefix = prefix
        self.revision = 0
        self.worker_keys: dict[WorkerId, KeyValue] = {}
        self.lists: dict[WorkerId, frozenset[str]] = {}
        self.owners: dict[str, WorkerId] = {}
        self.occupants: dict[str, dict[bytes, KeyValue]] = {}  # by partition, and then by key
        self._assignment: dict[str, WorkerId] | None = None  # None until it is needed again
        self._shares: dict[WorkerId, list[str]] = {}  # results of `share_of`

    def worker_key(self, worker: WorkerId) -> bytes:
        return b"%b%b%x" % (self.prefix, _WORKER, worker)

    def partition_prefix(self, partition: str) -> bytes:
        return self.prefix + partition.encode(errors="surrogateescape") + b"/"

    def partition_key(self, partition: str, worker: WorkerId) -> bytes:
        return b"%b%x" % (self.partition_prefix(partition), worker)

    def tokens_of(self, worker: WorkerId) -> dict[str, int]:
        """The partitions that this worker owns, with the create revisions of their keys."""
        owned = (partition for partition, owner in self.owners.items() if owner == worker)
        return {
            one: self.occupants[one][self.partition_key(one, worker)].create_revision
            for one in owned
        }

    def share_of(self, worker: WorkerId) -> list[str]:
        """The partitions that the assignment gives to this worker."""
        if self._assignment is None:
            self._assignment, self._shares = assign(self.lists, self.owners), {}
        if worker not in self._shares:
            self._shares[worker] = [name for name, one in self._assignment.items() if one == worker]
        return self._shares[worker]

    def apply(self, batch: Batch) -> bool:
        """Apply a batch of the watch, and return whether it concerns workers or owners."""
        matters = batch.listing is not None
        if batch.listing is not None:
            self.worker_keys, self.lists, self.owners, self.occupants = {}, {}, {}, {}
            self._assignment = None
            for kv in batch.listing:
                self._set(kv)
        for event in batch.events:
            matters |= self._set(event.kv)
        if matters:
            self.revision = batch.revision
        return matters

    def _set(self, kv: KeyValue) -> bool:
        """Note a key, and return whether it matters.  A deleted key comes without a lease."""
        name, slash, _ = kv.key.removeprefix(self.prefix).partition(b"/")
        if slash:
            return self._set_occupant(name.decode(errors="surrogateescape"), kv)
        if not name.startswith(_WORKER):
            return False
        self._assignment = None
        for worker in [one for one, old in self.worker_keys.items() if old.key == kv.key]:
            del self.worker_keys[worker], self.lists[worker]
        if kv.lease_id and kv.key == self.worker_key(kv.lease_id):
            self.worker_keys[kv.lease_id], self.lists[kv.lease_id] = kv, _decode_list(kv.value)
        return True

    def _set_occupant(self, partition: str, kv: KeyValue) -> bool:
        keys = self.occupants.get(partition, {})
        if kv.lease_id:
            keys[kv.key] = kv
        elif keys.pop(kv.key, None) is None:
            return False
        if not keys:
            self._note_change(partition, None)
            del self.occupants[partition], self.owners[partition]
            return True
        # A claim needs a free partition, so an owner's key is older than any other occupant.
        first = min(keys.values(), key=attrgetter("create_revision"))
        is_claim = first.key.removeprefix(self.prefix).partition(b"/")[2] == b"%x" % first.lease_id
        owner = first.lease_id if is_claim else NO_WORKER
        self._note_change(partition, owner)
        self.occupants[partition], self.owners[partition] = keys, owner
        return True

    def _note_change(self, partition: str, new_owner: WorkerId | None) -> None:
        """Forget the assignment, unless this change of the owner is a step that it asks for.

        Such steps do not change it.  Otherwise each worker would compute it for each other's claim.
        """
        if self._assignment is None or (wanted := self._assignment.get(partition)) is None:
            return
        old_owner = self.owners.get(partition)
        is_step = old_owner != wanted and new_owner in (None, wanted)
        if not is_step:
            self._assignment = None
