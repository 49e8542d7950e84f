"""Kubespray.  It adds voters, not learners, and all of its clusters have the same token.

Source: kubernetes-sigs/kubespray, roles/etcd/templates/etcd.env.j2,
roles/etcd/tasks/join_etcd_member.yml, and roles/recover_control_plane/etcd/tasks.
"""

import trio

from tests.managers.cluster import Cluster
from tests.managers.machines import Machine, listing

TOKEN = "k8s_etcd"


def _start(machine: Machine, listed: str, state: str) -> None:
    machine.start(
        initial_advertise_peer_urls=machine.url,
        initial_cluster=listed,
        initial_cluster_state=state,
        initial_cluster_token=TOKEN,
        feature_gates="InitialCorruptCheck=true",
    )


async def _create(cluster: Cluster, size: int) -> list[Machine]:
    members = cluster.machines(size)
    for machine in members:
        _start(machine, listing(*members), "new")
    await cluster.check(members)
    return members


async def _join(cluster: Cluster, members: list[Machine], new: Machine) -> None:
    await cluster.add(members[0], new, learner=False)
    members.append(new)
    _start(new, listing(*members), "existing")
    await cluster.check(members)


async def scale_up(cluster: Cluster) -> None:
    """The playbook ends by restarting the members with the new list."""
    members = await _create(cluster, 1)
    for machine in cluster.machines(2):
        await _join(cluster, members, machine)
    for machine in members:
        await machine.stop()
        _start(machine, listing(*members), "existing")
        await cluster.check(members)


async def recover_with_a_quorum(cluster: Cluster) -> None:
    broken, *members = await _create(cluster, 3)
    await broken.kill()
    broken.wipe()
    await cluster.remove(members[0], broken)
    await _join(cluster, members, broken)


async def recover_without_a_quorum(cluster: Cluster) -> None:
    """The snapshot comes from the survivor, which has no leader by then."""
    survivor, *broken = await _create(cluster, 3)
    for machine in broken:
        await machine.kill()
        machine.wipe()
    await trio.sleep(3)
    snapshot = await cluster.snapshot(survivor)
    await survivor.stop()
    own = {"initial_cluster": listing(survivor), "initial_advertise_peer_urls": survivor.url}
    await cluster.restore(
        survivor, snapshot, name=survivor.name, initial_cluster_token=TOKEN, **own
    )
    _start(survivor, listing(survivor), "existing")
    members = [survivor]
    for machine in broken:
        await _join(cluster, members, machine)
