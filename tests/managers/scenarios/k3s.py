"""k3s and RKE2, which share their code for etcd.  Only a first server advertises its peer URL.

k3s restarts a member without any of the `--initial-*` flags, whereas RKE2 repeats those of the
member's first startup.
Source: k3s-io/k3s, pkg/etcd/etcd.go (Start, join, Reset, Restore, StartEmbeddedTemporary);
rancher/rke2, pkg/executor/staticpod/staticpod.go (CurrentETCDOptions).
"""

import trio

from tests.managers.cluster import Cluster
from tests.managers.machines import Machine, listing


def _start(machine: Machine, **flags: str) -> None:
    machine.start(feature_gates="InitialCorruptCheck=true", **flags)


def _start_new_cluster(machine: Machine, **flags: str) -> None:
    own = {"initial_advertise_peer_urls": machine.url, "initial_cluster": listing(machine)}
    _start(machine, initial_cluster_state="new", **own, **flags)


async def _join(cluster: Cluster, through: Machine, new: Machine) -> None:
    listed = await cluster.add(through, new, learner=True)
    _start(new, initial_cluster=listed, initial_cluster_state="existing")
    await cluster.promote(through, new)


async def _create(cluster: Cluster, size: int) -> list[Machine]:
    first, *later = members = cluster.machines(size)
    _start_new_cluster(first)
    for machine in later:
        await _join(cluster, first, machine)
    await cluster.check(members)
    return members


async def _restart(cluster: Cluster, machine: Machine) -> None:
    """k3s first reads its own settings from a forced copy of the data, which no peer can dial."""
    await machine.stop()
    copy = cluster.copy_of(machine)
    copy.scheme = "http"
    _start(copy, initial_advertise_peer_urls=copy.url, force_new_cluster="true")
    await cluster.read(copy)
    await copy.stop()
    _start(machine)


async def _reset(cluster: Cluster, machine: Machine) -> None:
    """`--cluster-reset` renames the member, and listens only where no peer can dial it."""
    machine.name += "-reset"
    hidden = f"{machine.scheme}://{machine.new_address()}"
    _start_new_cluster(machine, force_new_cluster="true", listen_peer_urls=hidden)
    if machine.url not in await cluster.members(machine):
        await cluster.update(machine)
    await cluster.check([machine])
    await _restart(cluster, machine)


async def restart_and_grow(cluster: Cluster) -> None:
    [first], later = await _create(cluster, 1), cluster.machines(2)
    await _restart(cluster, first)
    for machine in later:
        await _join(cluster, first, machine)
    for machine in (first, *later):
        await _restart(cluster, machine)
        await cluster.check([first, *later])


async def reset_at_a_new_address(cluster: Cluster) -> None:
    """Another server starts with its old data, before it is emptied and joins again."""
    _, survivor, other = members = await _create(cluster, 3)
    for machine in members:
        await machine.stop()
    survivor.address = survivor.new_address()
    await _reset(cluster, survivor)
    _start(other)
    await trio.sleep(3)
    await other.kill()
    other.wipe()
    other.name += "-again"
    await _join(cluster, survivor, other)
    await cluster.check([survivor, other])


async def reset_from_a_snapshot(cluster: Cluster) -> None:
    first, other = members = await _create(cluster, 2)
    snapshot = await cluster.snapshot(first)
    await cluster.write(first)
    for machine in members:
        await machine.stop()
    own = {"initial_cluster": listing(first), "initial_advertise_peer_urls": first.url}
    await cluster.restore(first, snapshot, name=first.name, initial_cluster_token="", **own)
    await _reset(cluster, first)
    other.wipe()
    other.name += "-again"
    await _join(cluster, first, other)
    await cluster.check(members)


async def replace_the_first_server_of_rke2(cluster: Cluster) -> None:
    """Afterwards, no member advertises its peer URL."""
    first, *others = await _create(cluster, 3)
    await cluster.remove(others[0], first)
    await first.stop()
    [new] = cluster.machines(1)
    await _join(cluster, others[0], new)
    for machine in (*others, new):
        await machine.restart(**machine.flags)
        await cluster.check([*others, new])
