"""An immutable model of etcd's keys, leases and transactions.  It knows nothing of queues."""

import operator
from typing import NamedTuple

from trioetcd.client.txn import Deleted, Put, Txn
from trioetcd.client.values import KeyValue, Listing
from trioetcd.wire.errors import LeaseNotFound

ABSENT = KeyValue(b"", b"", 0, 0, 0, 0)
RELATIONS = operator.eq, operator.gt, operator.lt, operator.ne  # by `Compare.result`


class Store(NamedTuple):
    revision: int = 1
    keys: tuple[KeyValue, ...] = ()  # sorted
    leases: frozenset[int] = frozenset()

    def below(self, prefix: bytes) -> list[KeyValue]:
        return [kv for kv in self.keys if kv.key.startswith(prefix)]

    def grant(self, lease_id: int) -> Store:
        return self._replace(leases=self.leases | {lease_id})

    def revoke(self, lease_id: int) -> Store:
        kept = tuple(kv for kv in self.keys if kv.lease_id != lease_id)
        return Store(self.revision + (kept != self.keys), kept, self.leases - {lease_id})

    def apply(self, request) -> tuple[Store, Txn]:
        """Raises LeaseNotFound."""
        draft = {kv.key: kv for kv in self.keys}
        result = self._run(request, draft)
        keys = tuple(sorted(draft.values()))
        revision = self.revision + (keys != self.keys)
        return Store(revision, keys, self.leases), _at(revision, result)

    def residue(self, request):
        """The request without its reads, and without the writes that it can never make."""
        is_void = any(map(self._never_holds, request.compare))
        kept = type(request)(compare=request.compare)
        success = () if is_void else request.success
        for source, target in (success, kept.success), (request.failure, kept.failure):
            for one in source:
                if not one.HasField("request_txn"):
                    target.extend([] if one.HasField("request_range") else [one])
                elif (nested := self.residue(one.request_txn)).ByteSize():
                    target.add(request_txn=nested)
        return kept if kept.success or kept.failure else type(request)()

    def _never_holds(self, compare) -> bool:
        """No key gets a past revision again."""
        is_past = 0 < (compare.mod_revision or compare.create_revision) <= self.revision
        return is_past and compare.result == compare.EQUAL and not self._holds(compare)

    def _run(self, request, draft: dict[bytes, KeyValue]) -> Txn:
        """As in etcd, nested comparisons see the keys as they were before any operation."""
        holds = all(map(self._holds, request.compare))
        branch = request.success if holds else request.failure
        return Txn(holds, 0, tuple(self._operate(one, draft) for one in branch))

    def _holds(self, compare) -> bool:
        field = compare.WhichOneof("target_union")
        return all(
            RELATIONS[compare.result](getattr(kv, field), getattr(compare, field))
            for kv in _within(compare, self.keys) or [ABSENT]
        )

    def _operate(self, operation, draft: dict[bytes, KeyValue]):
        kind, revision = operation.WhichOneof("request"), self.revision + 1
        request = getattr(operation, kind)
        if kind == "request_txn":
            return self._run(request, draft)
        if kind == "request_put":
            if request.lease and request.lease not in self.leases:
                raise LeaseNotFound
            key = request.key
            created = draft.get(key, ABSENT).create_revision or revision
            draft[key] = KeyValue(key, request.value, created, revision, 1, request.lease)
            return Put(0, None)
        found = _within(request, sorted(draft.values()))
        if kind == "request_delete_range":
            removed = tuple(draft.pop(kv.key) for kv in found)
            return Deleted(len(found), 0, removed if request.prev_kv else ())
        shown = found[: request.limit or None]
        if request.keys_only:
            shown = [kv._replace(value=b"") for kv in shown]
        return Listing(tuple(shown), len(found), len(shown) < len(found), 0)


def _within(request, keys) -> list[KeyValue]:
    start, end = request.key, request.range_end or request.key + b"\0"
    return [kv for kv in keys if start <= kv.key < end]


def _at(revision: int, result):
    if not isinstance(result, Txn):
        return result
    return Txn(result.succeeded, revision, tuple(_at(revision, one) for one in result.results))
