"""Check of a cluster that is slow and otherwise healthy, in which no call may fail.

Each link and each disk gets a delay that the election timeout allows for.  Clients read, write and
use leases all the while, so that the members always have uncommitted and unapplied entries.
"""

from contextlib import suppress
from itertools import combinations

import trio

from tests.sim.checks.history import keys_of
from tests.sim.checks.linearizability import check_keys
from tests.sim.checks.liveness import check_liveness
from tests.sim.checks.serializability import decided
from tests.sim.checks.violations import Violation
from tests.sim.cluster import Cluster
from tests.sim.workloads.client import KEYS
from trioetcd.testing.network import Route
from trioetcd.wire.errors import AuthOldRevision, EtcdError

# In election timeouts.  A write takes up to two round trips and, behind others, four syncs.
MAX_ROUND_TRIP, MAX_SYNC = 0.35, 0.25
CLIENTS = 2


async def check_slow_cluster(cluster: Cluster) -> None:
    """Raises Violation."""
    timeout = cluster.members[0].settings.election_timeout
    cluster.notes.refusals.clear()
    _slow_down(cluster, timeout)
    async with trio.open_nursery() as nursery:
        for _ in range(CLIENTS):
            nursery.start_soon(_work, cluster, timeout / 3)
        nursery.start_soon(_use_leases, cluster)
        await check_liveness(cluster, cluster.rng.choice(cluster.members))
        nursery.cancel_scope.cancel()
    cluster.observer.look()
    ordinary = [one for one in cluster.notes.operations if keys_of(one.request)[0] in KEYS]
    check_keys(decided(ordinary, cluster.observer.log))


def _slow_down(cluster: Cluster, timeout: float) -> None:
    rng = cluster.rng
    for one, other in combinations(cluster.members, 2):
        route = Route(delay=rng.choice((0.0, 0.3, 1.0, 1.0)) * MAX_ROUND_TRIP * timeout / 2)
        cluster.network.change(one.name, other.name, route)
        cluster.network.change(other.name, one.name, route)
    for member in cluster.members:
        member.slow_disk(rng.choice((0.0, 0.3, 1.0)) * MAX_SYNC * timeout)


async def _work(cluster: Cluster, mean_pause: float) -> None:
    async with cluster.new_client(patient=True) as client:
        while True:
            await trio.sleep(client.rng.expovariate(1 / mean_pause))
            await client.do(client.choose())
            # As in etcd, a write is rejected if users or roles change while it is on its way.
            if failures := cluster.notes.refusals.keys() - {AuthOldRevision.text}:
                raise Violation(f"a call fails without a fault: {failures}")


async def _use_leases(cluster: Cluster) -> None:
    async with cluster.new_client(patient=True) as client:
        try:
            with suppress(AuthOldRevision):  # the liveness check changes roles at its end
                await client.churn_leases()
        except EtcdError as error:
            raise Violation(f"a call about a lease fails without a fault: {error}") from None
