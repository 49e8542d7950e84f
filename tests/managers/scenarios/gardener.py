"""Gardener's etcd-druid, with etcd-backup-restore next to each member.

Source: gardener/etcd-backup-restore, pkg/initializer/initializer.go, pkg/member/member_control.go,
pkg/snapshot/restorer/restorer.go, and pkg/server/{backuprestoreserver,httpAPI}.go;
gardener/etcd-druid, internal/component/configmap/etcdconfig.go.
"""

from tests.managers.cluster import Cluster
from tests.managers.machines import Machine, listing

ANY_PORT = "http://localhost:0"


def _start(machine: Machine, listed: str, state: str = "new") -> None:
    machine.start(
        initial_advertise_peer_urls=machine.url,
        initial_cluster=listed,
        initial_cluster_state=state,
        initial_cluster_token="etcd-cluster",
    )


async def _create(cluster: Cluster, size: int) -> list[Machine]:
    members = cluster.machines(size)
    for machine in members:
        _start(machine, listing(*members))
    await cluster.check(members)
    return members


async def _join(cluster: Cluster, through: Machine, new: Machine) -> None:
    _start(new, await cluster.add(through, new, learner=True), "existing")
    await cluster.promote(through, new)


async def _scale_up(cluster: Cluster, first: Machine, later: list[Machine]) -> None:
    for machine in later:
        await _join(cluster, first, machine)
    await cluster.check([first, *later])


async def _start_and_update(cluster: Cluster, machine: Machine, members: list[Machine]) -> None:
    """The sidecar corrects the listed URL through its own member, and restarts that member."""
    _start(machine, listing(*members))
    await cluster.update(machine)
    await machine.restart(**machine.flags)


async def _turn_tls_on(cluster: Cluster, members: list[Machine]) -> None:
    for machine in reversed(members):
        await machine.stop()
        machine.scheme = "https"
        await _start_and_update(cluster, machine, members)
        await cluster.check(members)


async def turn_tls_on(cluster: Cluster) -> None:
    await _turn_tls_on(cluster, await _create(cluster, 3))


async def turn_tls_on_and_scale_up(cluster: Cluster) -> None:
    [first], later = await _create(cluster, 1), cluster.machines(2)
    await _turn_tls_on(cluster, [first])
    for machine in later:
        machine.scheme = "https"
    await _scale_up(cluster, first, later)


async def replace_a_corrupt_member(cluster: Cluster) -> None:
    corrupt, other, _ = members = await _create(cluster, 3)
    await corrupt.kill()
    await cluster.remove(other, corrupt)
    corrupt.wipe()
    await _join(cluster, other, corrupt)
    await cluster.check(members)


async def restore_a_full_snapshot(cluster: Cluster) -> None:
    """The restore uses etcd's default name and URL."""
    [only] = await _create(cluster, 1)
    snapshot = await cluster.snapshot(only)
    await only.kill()
    await cluster.restore(only, snapshot)
    await _start_and_update(cluster, only, [only])
    await cluster.check([only])


async def restore_with_deltas_and_scale_up(cluster: Cluster) -> None:
    """After the loss of the quorum, a temporary member replays the writes since the snapshot."""
    first, *later = members = await _create(cluster, 3)
    snapshot = await cluster.snapshot(first)
    for machine in members:
        await machine.kill()
        machine.wipe()
    await cluster.restore(first, snapshot)
    first.start(name="default", listen_peer_urls=ANY_PORT, initial_advertise_peer_urls=ANY_PORT)
    await cluster.write(first)
    await cluster.update(first)
    await first.stop()
    _start(first, listing(first))
    await _scale_up(cluster, first, later)
