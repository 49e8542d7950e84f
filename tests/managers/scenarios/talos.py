"""Talos Linux.  A member with data gets neither `--initial-cluster` nor its state.

Source: siderolabs/talos, internal/app/machined/pkg/system/services/etcd.go,
internal/app/machined/pkg/controllers/etcd/advertised_peer.go, and internal/pkg/etcd/etcd.go.
"""

from tests.managers.cluster import Cluster
from tests.managers.machines import Machine, listing


def _start(machine: Machine, **flags: str) -> None:
    gates = "InitialCorruptCheck=true,CompactHashCheck=true"
    machine.start(initial_advertise_peer_urls=machine.url, feature_gates=gates, **flags)


async def _join(cluster: Cluster, through: Machine, new: Machine) -> None:
    listed = await cluster.add(through, new, learner=True)
    _start(new, initial_cluster=listed, initial_cluster_state="existing")
    await cluster.promote(through, new)


async def _create(cluster: Cluster, size: int) -> list[Machine]:
    first, *later = members = cluster.machines(size)
    _start(first, initial_cluster=listing(first), initial_cluster_state="new")
    for machine in later:
        await _join(cluster, first, machine)
    await cluster.check(members)
    return members


async def _change_address(cluster: Cluster, machine: Machine) -> None:
    await machine.stop()
    machine.address = machine.new_address()
    _start(machine)
    await cluster.update(machine)


async def change_each_address(cluster: Cluster) -> None:
    members = await _create(cluster, 3)
    for machine in members:
        await _change_address(cluster, machine)
        await cluster.check(members)


async def change_address_and_grow(cluster: Cluster) -> None:
    [first], [second] = await _create(cluster, 1), cluster.machines(1)
    await _change_address(cluster, first)
    await _join(cluster, first, second)
    await _change_address(cluster, second)
    await cluster.check([first, second])


async def reinstall_a_machine(cluster: Cluster) -> None:
    """A machine without data removes the member that has its name, and joins again."""
    lost, other, _ = members = await _create(cluster, 3)
    await lost.kill()
    lost.wipe()
    await cluster.remove(other, lost)
    await _join(cluster, other, lost)
    await cluster.check(members)


async def recover_from_a_snapshot(cluster: Cluster) -> None:
    first, *later = members = await _create(cluster, 3)
    snapshot = await cluster.snapshot(first)
    await cluster.write(first)
    for machine in members:
        await machine.kill()
        machine.wipe()
    own = {"initial_cluster": listing(first), "initial_advertise_peer_urls": first.url}
    await cluster.restore(first, snapshot, name=first.name, initial_cluster_token="", **own)
    _start(first)
    for machine in later:
        await _join(cluster, first, machine)
    await cluster.check(members)
