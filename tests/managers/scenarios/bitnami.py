"""The scripts of Bitnami's image.  Each pod decides at its startup what to do about its member.

Source: bitnami/containers, bitnami/etcd/3.7/debian-12/rootfs/opt/bitnami/scripts/libetcd.sh
(etcd_initialize).
"""

import trio

from tests.managers.cluster import Cluster
from tests.managers.machines import Machine, listing

TOKEN = "etcd-cluster-k8s"


def _flags(pod: Machine, pods: list[Machine]) -> dict[str, str]:
    return {
        "name": pod.name,
        "initial_advertise_peer_urls": pod.url,
        "initial_cluster": listing(*pods),
        "initial_cluster_token": TOKEN,
    }


async def _create(cluster: Cluster) -> list[Machine]:
    pods = cluster.machines(3)
    for pod in pods:
        pod.start(**_flags(pod, pods))
    await cluster.check(pods)
    return pods


async def _add_self(cluster: Cluster, pod: Machine, pods: list[Machine]) -> None:
    pod.wipe()
    await cluster.add(pods[0], pod, learner=False)
    pod.start(**_flags(pod, pods), initial_cluster_state="existing")
    await cluster.check(pods)


async def restart_each_pod(cluster: Cluster) -> None:
    """A trial run shows whether the member is still in the cluster."""
    pods = await _create(cluster)
    for pod in reversed(pods):
        await pod.restart(**_flags(pod, pods))
        await cluster.read(pod, serializable=True)
        await pod.restart(**_flags(pod, pods), initial_cluster_state="existing")
        await cluster.check(pods)


async def replace_a_lost_volume(cluster: Cluster) -> None:
    first, _, lost = pods = await _create(cluster)
    await lost.kill()
    await cluster.remove(first, lost)
    await _add_self(cluster, lost, pods)


async def scale_in_and_out(cluster: Cluster) -> None:
    """The pod returns with the volume of its removed member, so its trial run must exit."""
    first, second, last = pods = await _create(cluster)
    await last.stop()
    await cluster.remove(first, last)
    await cluster.check([first, second])
    last.start(**_flags(last, pods))
    await cluster.until_exited(last)
    await _add_self(cluster, last, pods)


async def recover_from_a_disaster(cluster: Cluster) -> None:
    """Each pod restores the snapshot when it restarts.  The cluster ID stays the same."""
    pods = await _create(cluster)
    snapshot = await cluster.snapshot(pods[0])
    await cluster.write(pods[0])
    for pod in pods:
        await pod.kill()
    for pod in pods:
        await cluster.restore(pod, snapshot, **_flags(pod, pods))
        pod.start(**_flags(pod, pods))
        await trio.sleep(2)
    await cluster.check(pods)


async def recover_while_a_pod_runs(cluster: Cluster) -> None:
    """The surviving pod keeps its old data until its liveness probe has failed."""
    survivor, *failed = pods = await _create(cluster)
    snapshot = await cluster.snapshot(survivor)
    for pod in failed:
        await pod.kill()
    for pod in (*failed, survivor):
        await pod.kill()
        await cluster.restore(pod, snapshot, **_flags(pod, pods))
        pod.start(**_flags(pod, pods))
        await trio.sleep(4)
    await cluster.check(pods)
