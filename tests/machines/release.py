"""A release of the chart on a node, and an application that keeps writing to it."""

import base64
import json
import time
from collections.abc import Iterator
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

from tests.machines import node
from tests.machines.machine import PATIENCE_SECONDS, POLL_SECONDS, Machine
from tests.machines.podman import REPOSITORY
from tests.machines.processes import report
from tests.polling import wait_until

CHART = "deploy/helm/trioetcd"
PAUSE_SECONDS = 3.0  # at most, between two writes during a rollout


class Release:
    """A release whose root password is in the Secret `etcd-root`."""

    def __init__(self, machine: Machine, name: str = "etcd") -> None:
        self.machine = machine
        self.name = name

    @property
    def password(self) -> str:
        encoded = self.machine.shell("kubectl get secret etcd-root -o jsonpath='{.data.password}'")
        return base64.b64decode(encoded).decode()

    def upgrade(self, *values: str, tree: str = "source") -> None:
        """Install or upgrade the release with the chart and the image of /share/TREE, and wait.

        Clients get no TLS unless these values ask for it, because `Writer` has no CA.
        """
        image = f"image.repository={REPOSITORY}", f"image.tag={tree}"
        values = ("tls.client.enabled=false", *values, *image)
        flags = " ".join(f"--set={value}" for value in values)
        chart = f"/share/{tree}/{CHART}"
        self.machine.shell(f"helm upgrade --install --reuse-values {self.name} {chart} {flags}")
        self.wait()

    def wait(self) -> None:
        self.machine.shell(f"kubectl rollout status --timeout=10m statefulset/{self.name}")

    def uninstall(self) -> None:
        self.machine.shell(f"""
            helm uninstall --wait {self.name}
            kubectl delete pvc,secret,pod -l app.kubernetes.io/instance={self.name}
        """)

    def etcdctl(self, words: str, pod: int = 0, stdin: str = "") -> str:
        command = f"etcdctl --user=root:{self.password} --command-timeout=60s {words}"
        return self.machine.shell(f"kubectl exec -i {self.name}-{pod} -- {command}", stdin)

    def voters(self) -> dict[str, int]:
        members = json.loads(self.etcdctl("member list -w json"))["members"]
        return {one["name"]: one["ID"] for one in members if not one.get("isLearner")}

    def keys(self, pod: int) -> set[str]:
        return set(self.etcdctl("get --prefix --keys-only ''", pod).split())

    def addresses(self) -> set[str]:
        """The addresses of the members' pods, none of which may have had to be restarted."""
        labels = f"app.kubernetes.io/name=trioetcd,app.kubernetes.io/instance={self.name}"
        pods = json.loads(self.machine.shell(f"kubectl get pods -l {labels} -o json"))["items"]
        for pod in pods:
            [container] = pod["status"]["containerStatuses"]
            assert container["restartCount"] == 0, container
        return {pod["status"]["podIP"] for pod in pods}


class Writer:
    """A pod that runs `writer.py` against the release `etcd`."""

    def __init__(self, machine: Machine) -> None:
        self._machine = machine
        password = {"secretKeyRef": {"name": "etcd-root", "key": "password"}}
        container = {
            "name": "writer",
            "image": f"{REPOSITORY}:source",
            "command": ["python", "-c", Path(__file__).with_name("writer.py").read_text()],
            "env": [{"name": "PASSWORD", "valueFrom": password}],
            "resources": {"requests": {"cpu": "200m"}},
            "securityContext": {
                "runAsNonRoot": True,
                "runAsUser": 10001,
                "allowPrivilegeEscalation": False,
                "capabilities": {"drop": ["ALL"]},
                "seccompProfile": {"type": "RuntimeDefault"},
            },
        }
        spec = {
            "containers": [container],
            "restartPolicy": "Never",
            "terminationGracePeriodSeconds": 1,
        }
        pod = {"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "writer"}, "spec": spec}
        node.apply(machine, pod)
        machine.shell("kubectl wait --for=condition=Ready --timeout=5m pod/writer")
        self._await_write()

    def stop(self) -> set[str]:
        """Delete the pod, and return the keys whose writes were acknowledged."""
        keys = {key for _, key in self._lines("wrote")}
        self._machine.shell("kubectl delete pod writer")
        return keys

    @contextmanager
    def measuring(self, what: str, pauses: list[float]) -> Iterator[None]:
        """Report the longest pause of the writes during the block, and append it to `pauses`."""
        began = self._await_write()
        yield
        ended = self._await_write()
        times = [at for at, _ in self._lines("wrote") if began <= at <= ended]
        errors = [error for at, error in self._lines("failed") if began <= at <= ended]
        pauses.append(max(later - earlier for earlier, later in pairwise(times)))
        report(
            f"{what}: {ended - began:.0f} s, {len(times)} writes, "
            f"longest pause {pauses[-1]:.2f} s, errors: {errors or 'none'}"
        )

    def _await_write(self) -> float:
        """Wait for the next write, and return its time. The pod has the host's clock."""
        now = time.monotonic()
        return wait_until(
            lambda: next((at for at, _ in self._lines("wrote") if at > now), 0.0),
            PATIENCE_SECONDS,
            "a write",
            interval=POLL_SECONDS,
        )

    def _lines(self, outcome: str) -> list[tuple[float, str]]:
        # The last line may be incomplete.
        *lines, _ = self._machine.shell("kubectl logs writer").split("\n")
        found = [line.split(" ", 2) for line in lines if line.startswith(f"{outcome} ")]
        return [(float(at), text) for _, at, text in found]
