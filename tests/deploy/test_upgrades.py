"""Upgrades and rollbacks of the chart under the real StatefulSet controller.

There are no nodes, so the tests report the state of each pod as a kubelet would.
"""

import re
import shutil
from itertools import count

import pytest
import yaml

from tests.deploy.api_server import CHART, PLAIN, Release, api_server
from tests.deploy.commands import PATIENCE, Failed, background
from tests.interop.misfortunes import until
from tests.prerequisites import require_program
from tests.promises.history import LAST_RELEASE, unpack

pytestmark = [pytest.mark.realtime, pytest.mark.timeout(900)]

NAMESPACES = (f"test{number}" for number in count())
OLD, NEW = "256Mi", "512Mi"
MORE_MEMORY = f"resources.requests.memory={NEW}"
READY = {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]}
CRASHING = {"phase": "Running", "conditions": [{"type": "Ready", "status": "False"}]}
PENDING = {"phase": "Pending", "conditions": None}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    program = require_program("kube-controller-manager")
    flags = ("--secure-port=0", "--leader-elect=false", "--controllers=statefulset")
    # The hardest combination: a further default to remove, and a controller that ignores it.
    gate = "--feature-gates=MaxUnavailableStatefulSet=true"
    with (
        api_server(tmp_path_factory.mktemp("api"), gate) as started,
        (started.home / "controller.log").open("w") as log,
        background(program, f"--kubeconfig={started.home}/kubeconfig", *flags, stderr=log),
    ):
        yield started


class Cluster(Release):
    """A release with three pods, whose rollouts do not wait for DNS."""

    def set(self, *values: str) -> str:
        return super().set("minReadySeconds=0", *values)

    def log(self) -> str:
        return (self._server.home / "controller.log").read_text()

    def pods(self) -> list[dict]:
        """The pods, once the controller has acted on all changes so far."""
        # The controller acknowledges a change of the spec after it has handled the pods.
        limit = self.api("statefulsets/etcd")["spec"]["revisionHistoryLimit"] + 1
        self.api("statefulsets/etcd", "PATCH", {"spec": {"revisionHistoryLimit": limit}})
        pods = []

        def is_settled() -> bool:
            found = self.api("statefulsets/etcd")
            pods[:], status = self.api("pods")["items"], found["status"]
            return (
                status.get("observedGeneration") == found["metadata"]["generation"]
                and status.get("readyReplicas", 0) == sum(map(is_ready, pods))
                and len(pods) == 3
            )

        until("the controller", is_settled, PATIENCE, self.log)
        return pods

    def down(self) -> list[int]:
        return [number for number, pod in enumerate(self.pods()) if not is_ready(pod)]

    def memory(self) -> list[str]:
        containers = [pod["spec"]["containers"][0] for pod in self.pods()]
        return [one["resources"]["requests"]["memory"] for one in containers]

    def report(self, status: dict, *numbers: int) -> None:
        for number in numbers:
            self.pods()
            self.api(f"pods/etcd-{number}/status", "PATCH", {"status": status})

    def delete_pods_named_in(self, notes: str) -> None:
        for name in re.search(r"delete pod (.*)", notes)[1].split():
            self.api(f"pods/{name}", "DELETE")

    def roll_to(self, memory: str) -> None:
        """Let each replaced pod start, and check that only one is down at a time."""
        while down := self.down():
            assert len(down) == 1
            self.report(READY, *down)
        assert self.memory() == [memory] * 3


def is_ready(pod: dict) -> bool:
    conditions = pod["status"].get("conditions", ())
    return any((one["type"], one["status"]) == ("Ready", "True") for one in conditions)


@pytest.fixture
def cluster(server) -> Cluster:
    return Cluster(server, next(NAMESPACES))


@pytest.mark.parametrize(("sick", "status"), [(0, CRASHING), (1, PENDING)])
def test_new_values_reach_a_sick_pod_before_another_pod_stops(cluster, sick, status):
    cluster.set()
    cluster.report(READY, 0, 1, 2)
    cluster.report(status, sick)
    notes = cluster.set(MORE_MEMORY)
    assert cluster.down() == [sick]
    cluster.delete_pods_named_in(notes)
    assert cluster.memory()[sick] == NEW
    cluster.set()  # too early
    assert cluster.down() == [sick]
    cluster.report(READY, sick)
    assert "delete pod" not in cluster.set()
    cluster.roll_to(NEW)


def test_a_bad_value_stops_only_the_last_pod_and_is_corrected_in_one_step(cluster):
    cluster.set()
    cluster.report(READY, 0, 1, 2)
    cluster.set("resources.requests.memory=1Ti")
    assert cluster.down() == [2]
    cluster.set(MORE_MEMORY)
    cluster.roll_to(NEW)


def test_without_a_quorum_all_pods_can_restart_with_new_values(cluster):
    cluster.set()
    cluster.report(CRASHING, 0, 1, 2)
    cluster.delete_pods_named_in(cluster.set(MORE_MEMORY))
    assert cluster.memory() == [NEW] * 3


@pytest.mark.parametrize("server_side", ["true", "false"])  # as in Helm 4, and in Helm 3
def test_the_last_release_is_upgraded_with_a_sick_pod_and_rolled_back(
    cluster, server_side, tmp_path
):
    unpack(LAST_RELEASE, tmp_path, "deploy/helm")
    old_chart = tmp_path / "deploy/helm/trioetcd"
    flags = f"--server-side={server_side}", "--set=minReadySeconds=0"
    cluster.helm("install", "etcd", old_chart, *flags, f"--set={PLAIN}")
    cluster.report(READY, 1, 2)
    claims = cluster.api("persistentvolumeclaims")["items"]
    cluster.set(MORE_MEMORY)
    assert cluster.down() == [0]
    cluster.helm("rollback", "etcd", 1)
    assert cluster.down() == [0]
    cluster.delete_pods_named_in(cluster.set(MORE_MEMORY))
    assert cluster.memory() == [NEW, OLD, OLD]
    cluster.report(READY, 0)
    cluster.set()
    cluster.roll_to(NEW)
    cluster.helm("rollback", "etcd", 1)
    cluster.roll_to(OLD)
    assert cluster.api("persistentvolumeclaims")["items"] == claims


def parent_chart(folder, *aliases):
    shutil.copytree(CHART, folder / "charts/trioetcd", dirs_exist_ok=True)
    uses = [{"name": "trioetcd", "version": "*", "alias": alias} for alias in aliases]
    parent = {"apiVersion": "v2", "name": "shop", "version": "1.0.0", "dependencies": uses}
    (folder / "Chart.yaml").write_text(yaml.safe_dump(parent))
    values = {alias: {"tls": {"client": {"enabled": False}}} for alias in aliases}
    (folder / "values.yaml").write_text(yaml.safe_dump(values))
    return folder


def test_no_alias_takes_over_the_services_of_another(cluster, tmp_path):
    with pytest.raises(Failed, match="its own fullnameOverride"):
        cluster.helm("install", "shop", parent_chart(tmp_path, "etcd", "locks"))
    cluster.helm("install", "shop", parent_chart(tmp_path, "etcd"))
    services = cluster.api("services")["items"]
    for aliases in (["etcd", "locks"], ["locks"]):
        with pytest.raises(Failed, match="its own fullnameOverride"):
            cluster.helm("upgrade", "shop", parent_chart(tmp_path, *aliases))
    assert cluster.api("services")["items"] == services


def test_a_parent_chart_with_two_clusters_is_upgraded(cluster, tmp_path):
    aliases = ("etcd", "locks")
    parent_chart(tmp_path, *aliases)
    names = [f"--set={alias}.fullnameOverride={alias}" for alias in aliases]
    cluster.helm("install", "shop", tmp_path, *names)
    until("the pods", lambda: len(cluster.api("pods")["items"]) == 6, PATIENCE, cluster.log)
    for number in range(3):
        cluster.api(f"pods/locks-{number}/status", "PATCH", {"status": READY})
    cluster.helm("upgrade", "shop", tmp_path, *names)
    found = [one["spec"]["updateStrategy"]["type"] for one in cluster.api("statefulsets")["items"]]
    assert found == ["OnDelete", "RollingUpdate"]
