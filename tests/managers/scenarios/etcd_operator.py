"""etcd-io/etcd-operator.  All pods take their list and their state from one ConfigMap.

Source: etcd-io/etcd-operator, internal/controller/etcdcluster_controller.go and utils.go.
"""

from tests.managers.cluster import Cluster
from tests.managers.machines import Machine, listing


def _start(pod: Machine, pods: list[Machine]) -> None:
    pod.start(
        initial_advertise_peer_urls=pod.url,
        initial_cluster=listing(*pods),
        initial_cluster_state="existing" if len(pods) > 1 else "new",
    )


async def _scale_out(cluster: Cluster, pods: list[Machine], new: Machine) -> None:
    await cluster.add(pods[0], new, learner=True)
    pods.append(new)
    _start(new, pods)
    await cluster.promote(pods[0], new)
    await cluster.check(pods)


async def scale_out_and_in(cluster: Cluster) -> None:
    """A pod that is created again has its old name and URL, but no data."""
    first, *later = cluster.machines(3)
    pods = [first]
    _start(first, pods)
    for pod in later:
        await _scale_out(cluster, pods, pod)
    for pod in reversed(later):
        await cluster.remove(first, pods.pop())
        await pod.stop()
        pod.wipe()
    await first.stop()
    _start(first, pods)
    await _scale_out(cluster, pods, later[0])
