"""Reads leases, and finds the locks and elections that use them.

Each waiter for a lock has a key that ends with the id of its lease, and the oldest of these keys
holds the lock.  So all locks are found by the keys of the leases.
Source: etcd client/v3/concurrency/mutex.go, election.go.
"""

from __future__ import annotations

from collections import defaultdict

from trioetcd.cli.ctl.batches import run_parallel
from trioetcd.cli.ctl.ui.cluster import Cluster
from trioetcd.cli.ctl.ui.keys import excerpt
from trioetcd.cli.ctl.ui.protocol import JSONObject, Query, text_of
from trioetcd.client import TimeToLive

MAX_LEASES = 1_000  # leases that are read: those with the lowest ids
MAX_KEYS = 20  # keys of a lease that are shown
MAX_WAITERS = 100  # waiters of a lock that are shown
LANES = 8


async def leases(cluster: Cluster, query: Query) -> JSONObject:
    ids = sorted(await _ids(cluster))
    found: dict[int, TimeToLive] = {}

    async def ask(lease_id: int) -> None:
        with cluster.session.limit():
            left = await cluster.client.time_to_live(lease_id, keys=True)
        if left.remaining >= 0:  # else the lease has expired meanwhile
            found[lease_id] = left

    await run_parallel(LANES, ids[:MAX_LEASES], ask)
    return {
        "count": len(ids),
        "leases": [_lease(one, found[one]) for one in sorted(found, key=lambda i: found[i])],
        "locks": await _locks(cluster, found),
    }


async def _ids(cluster: Cluster) -> list[int]:
    with cluster.session.limit():
        return await cluster.client.leases()


def _lease(lease_id: int, left: TimeToLive) -> JSONObject:
    return {
        "id": f"{lease_id:x}",
        "remaining": left.remaining,
        "ttl": left.granted,
        "count": len(left.keys),
        "keys": [text_of(key) for key in left.keys[:MAX_KEYS]],
    }


async def _locks(cluster: Cluster, found: dict[int, TimeToLive]) -> list[JSONObject]:
    names: defaultdict[bytes, set[int]] = defaultdict(set)
    for lease_id, left in found.items():
        for key in left.keys:
            name, slash, last = key.rpartition(b"/")
            if slash and last == b"%x" % lease_id:
                names[name].add(lease_id)
    locks: dict[bytes, JSONObject] = {}

    async def ask(name: bytes) -> None:
        with cluster.session.limit():
            line = await cluster.client.get_prefix(
                name + b"/", limit=MAX_WAITERS, order_by="create"
            )
        places = [
            {
                "key": text_of(kv.key),
                "lease": f"{kv.lease_id:x}",
                "since": kv.create_revision,
                "text": excerpt(kv.value),
                **_left(found.get(kv.lease_id)),
            }
            for kv in line.items
        ]
        if places:
            locks[name] = {"name": text_of(name), "places": places, "count": line.count}

    await run_parallel(LANES, names, ask)
    return [locks[name] for name in sorted(locks)]


def _left(left: TimeToLive | None) -> JSONObject:
    return {} if left is None else {"remaining": left.remaining, "ttl": left.granted}
