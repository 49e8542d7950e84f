"""Reads leases, and the locks, semaphores and elections that use them."""

from trioetcd.cli.ctl.endpoints import list_leases
from trioetcd.cli.tools.monitor.locks import places, read_holders, read_leases, read_locks
from trioetcd.cli.tools.ui.cluster import Cluster
from trioetcd.cli.tools.ui.keys import excerpt
from trioetcd.cli.tools.ui.protocol import JSONObject, Query, text_of
from trioetcd.client import TimeToLive

SEARCHED_LEASES = 10_000  # leases that are read to find locks: those with the lowest ids
MAX_LEASES = 1_000  # leases that are shown: those that expire first
MAX_KEYS = 20  # keys of a lease that are shown
MAX_WAITERS = 100  # holders and waiters of a lock that are shown


async def leases(cluster: Cluster, query: Query) -> JSONObject:
    ids = sorted(lease.ID for lease in (await list_leases(cluster.session)).leases)
    found = await read_leases(cluster.session, cluster.client, ids[:SEARCHED_LEASES])
    shown = sorted(found, key=lambda one: found[one])[:MAX_LEASES]
    return {
        "count": len(ids),
        "unsearched": len(ids[SEARCHED_LEASES:]),
        "unlisted": len(found) - len(shown),
        "leases": [_lease(one, found[one]) for one in shown],
        "locks": await _locks(cluster, found),
    }


def _lease(lease_id: int, left: TimeToLive) -> JSONObject:
    return {
        "id": f"{lease_id:x}",
        "remaining": left.remaining,
        "ttl": left.granted,
        "count": len(left.keys),
        "keys": [text_of(key) for key in left.keys[:MAX_KEYS]],
    }


async def _locks(cluster: Cluster, found: dict[int, TimeToLive]) -> list[JSONObject]:
    lines = await read_locks(cluster.session, cluster.client, found, MAX_WAITERS)
    holders = await read_holders(cluster.session, lines.values())
    return [
        {
            "name": text_of(name),
            "count": line.count,
            "places": [
                {
                    "key": text_of(kv.key),
                    "lease": f"{kv.lease_id:x}",
                    "kind": role.kind,
                    "size": role.size,
                    "holds": holds,
                    "since": kv.create_revision,
                    "text": excerpt(kv.value),
                    "process": str(holders.get(kv.lease_id, "")),
                    **_left(found.get(kv.lease_id)),
                }
                for kv, role, holds in places(name, line)
            ],
        }
        for name, line in lines.items()
    ]


def _left(left: TimeToLive | None) -> JSONObject:
    return {} if left is None else {"remaining": left.remaining, "ttl": left.granted}
