"""kubeadm's stacked etcd.  A member keeps the flags of its first startup.

Source: kubernetes/kubernetes, cmd/kubeadm/app/phases/etcd/local.go.  kubeadm has no command that
restores a snapshot, so administrators run `etcdutl` and start the same static pod again.
"""

import trio

from tests.managers.cluster import Cluster
from tests.managers.machines import Machine, listing


def _start(machine: Machine, **flags: str) -> None:
    machine.start(
        initial_advertise_peer_urls=machine.url, feature_gates="InitialCorruptCheck=true", **flags
    )


async def _join(cluster: Cluster, through: Machine, new: Machine) -> None:
    listed = await cluster.add(through, new, learner=True)
    _start(new, initial_cluster=listed, initial_cluster_state="existing")
    await cluster.promote(through, new)


async def _create(cluster: Cluster, size: int) -> list[Machine]:
    first, *later = members = cluster.machines(size)
    _start(first, initial_cluster=listing(first))
    for machine in later:
        await _join(cluster, first, machine)
    await cluster.check(members)
    return members


async def reset_and_join_again(cluster: Cluster) -> None:
    first, second, _ = members = await _create(cluster, 3)
    await cluster.remove(second, first)
    await first.stop()
    first.wipe()
    await _join(cluster, second, first)
    await cluster.check(members)


async def restore_on_the_first_machine(cluster: Cluster) -> None:
    """The cluster ID stays the same.  One old machine is switched on before it is reset."""
    first, _, old = members = await _create(cluster, 3)
    snapshot = await cluster.snapshot(first)
    await cluster.write(first)
    for machine in members:
        await machine.kill()
    own = {"initial_cluster": listing(first), "initial_advertise_peer_urls": first.url}
    await cluster.restore(first, snapshot, name=first.name, **own)
    first.spawn()
    await cluster.check([first])
    old.spawn()
    await trio.sleep(5)
    await cluster.check([first])
    await old.stop()
    old.wipe()
    await _join(cluster, first, old)
    await cluster.check([first, old])


async def restore_without_flags(cluster: Cluster) -> None:
    """The member is then listed at the default URL, until the administrator updates it."""
    [only] = await _create(cluster, 1)
    snapshot = await cluster.snapshot(only)
    await only.stop()
    await cluster.restore(only, snapshot)
    only.spawn()
    await cluster.check_keys([only])
    await cluster.update(only)
    [new] = cluster.machines(1)
    await _join(cluster, only, new)
    await cluster.check([only, new])
