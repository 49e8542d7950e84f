"""OpenShift's cluster-etcd-operator.  The first member runs on a machine that is then discarded.

Source: openshift/cluster-etcd-operator, pod.gotpl.yaml, restore-pod.yaml and
quorum-restore-pod.yaml in bindata/etcd, and bootstrapteardown, clustermembercontroller and
clustermemberremovalcontroller in pkg/operator.  `--force-new-cluster-bump-amount` is left out,
because etcd's own releases do not have that flag.
"""

from tests.managers.cluster import Cluster
from tests.managers.machines import Machine, listing


def _start(machine: Machine, listed: str, **flags: str) -> None:
    flags = {"initial_cluster_state": "existing"} | flags
    machine.start(initial_advertise_peer_urls=machine.url, initial_cluster=listed, **flags)


async def _join(cluster: Cluster, through: Machine, new: Machine) -> None:
    listed = await cluster.add(through, new, learner=True)
    _start(new, listed, feature_gates="InitialCorruptCheck=true")
    await cluster.promote(through, new)


async def _install(cluster: Cluster) -> list[Machine]:
    bootstrap, *members = cluster.machines(4)
    bootstrap.name = "etcd-bootstrap"
    _start(bootstrap, listing(bootstrap), initial_cluster_state="new")
    for machine in members:
        await _join(cluster, bootstrap, machine)
    await cluster.remove(members[0], bootstrap)
    await cluster.check(members)
    await bootstrap.kill()
    return members


async def _join_again(cluster: Cluster, survivor: Machine, others: list[Machine]) -> None:
    await cluster.check([survivor])
    for machine in others:
        machine.wipe()
        await _join(cluster, survivor, machine)
    await cluster.check([survivor, *others])


async def replace_a_machine(cluster: Cluster) -> None:
    """The new member is promoted before the old one is removed."""
    (old, *others), [new] = await _install(cluster), cluster.machines(1)
    await _join(cluster, others[0], new)
    await cluster.remove(others[0], old)
    await cluster.check([*others, new])


async def restore_the_quorum(cluster: Cluster) -> None:
    survivor, *others = members = await _install(cluster)
    for machine in reversed(members):
        await machine.stop()
    _start(survivor, listing(survivor), force_new_cluster="true")
    await _join_again(cluster, survivor, others)


async def restore_a_snapshot(cluster: Cluster) -> None:
    first, *others = members = await _install(cluster)
    snapshot = await cluster.snapshot(first)
    await cluster.write(first)
    for machine in members:
        await machine.stop()
    await cluster.restore(
        first,
        snapshot,
        name=first.name,
        initial_cluster=listing(first),
        initial_cluster_token="openshift-etcd-random",
        initial_advertise_peer_urls=first.url,
        mark_compacted="true",
        bump_revision="1000000000",
    )
    _start(first, listing(first))
    await _join_again(cluster, first, others)
