"""Stands in for the kubelet and the controllers: runs the pods that the API server describes."""

import os
import re
import tempfile
from dataclasses import replace
from pathlib import Path

import yaml

from tests.deploy.api_server import Release
from tests.deploy.commands import run
from tests.deploy.containers import Container, Runtime


class Kubelet:
    """Runs the pods of one release.  The pods of its StatefulSet are named by their numbers."""

    def __init__(self, release: Release, runtime: Runtime) -> None:
        self.release = release
        self.runtime = runtime
        self._secrets: dict[Path, dict] = {}  # the source of each volume
        self._pods: dict[int, tuple[Container, dict]] = {}

    def host(self, number: int) -> str:
        return f"etcd-{number}.etcd-headless.{self.release.namespace}.svc.cluster.local"

    def start(self, *numbers: int) -> None:
        for number in numbers:
            spec = self.release.api("statefulsets/etcd")["spec"]
            assert number < spec["replicas"]
            assert (
                self.release.api(f"services/{spec['serviceName']}")["spec"]["clusterIP"] == "None"
            )
            pod = spec["template"]["spec"]
            for name in (one["metadata"]["name"] for one in spec["volumeClaimTemplates"]):
                claim = {"claimName": f"{name}-etcd-{number}"}
                pod["volumes"].append({"name": name, "persistentVolumeClaim": claim})
            container = self._container(self.host(number), pod)
            self._pods[number] = container, pod["containers"][0]
            self.runtime.start(container)

    def probe(self, number: int, name: str) -> str:
        """Raises Failed."""
        _, spec = self._pods[number]
        get = spec[f"{name}Probe"]["httpGet"]
        [port] = [one["containerPort"] for one in spec["ports"] if one["name"] == get["port"]]
        return self.runtime.get(f"http://{self.host(number)}:{port}{get['path']}")

    def until_ready(self, *numbers: int) -> None:
        probes = [(one, name) for one in numbers for name in ("readiness", "startup", "liveness")]
        self.runtime.until("ready pods", lambda: all(self.probe(*one) for one in probes))

    def restart(self, number: int) -> None:
        self.runtime.stop(self.host(number))
        self.start(number)
        self.until_ready(number)

    def delete_with_volume(self, number: int) -> None:
        self.runtime.kill(self.host(number))
        self.release.api(f"persistentvolumeclaims/data-etcd-{number}", "DELETE")

    def exec(self, number: int, *command: str) -> str:
        return run(*self.runtime.command_line(replace(self._pods[number][0], command=command)))

    def run_job(self, name: str) -> None:
        pod = self.release.api(f"jobs/{name}")["spec"]["template"]["spec"]
        run(*self.runtime.command_line(self._container(name, pod)))
        self.release.api(f"jobs/{name}/status", "PATCH", {"status": {"succeeded": 1}})

    def run_test(self) -> str:
        """Run the pod of `helm test`, and return its output.  Raises Failed."""
        [pod] = yaml.safe_load_all(self.release.helm("get", "hooks", "etcd"))
        spec = self.release.api("pods?dryRun=All", "POST", pod)["spec"]
        service = f"etcd.{self.release.namespace}.svc.cluster.local"
        self.runtime.add_alias(service, self.host(0))
        return run(*self.runtime.command_line(self._container(pod["metadata"]["name"], spec)))

    def volume_of(self, claim: str) -> Path:
        path = self.runtime.home / self.release.claim(claim)
        path.mkdir(exist_ok=True)
        return path

    def update_secrets(self) -> None:
        for path, source in self._secrets.items():
            self._write_secret(path, source)

    def _container(self, host: str, spec: dict) -> Container:
        """The API server first validates the pod, and checks it against the security standard."""
        body = {"metadata": {"name": host.partition(".")[0]}, "spec": spec}
        metadata = self.release.api("pods?dryRun=All", "POST", body)["metadata"]
        [container], security = spec["containers"], spec["securityContext"]
        assert container["securityContext"]["readOnlyRootFilesystem"]
        variables: dict[str, str] = {}

        def expand(text: str) -> str:
            return re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)

        for one in container["env"]:
            if "value" in one:
                variables[one["name"]] = expand(one["value"])
            else:
                field = one["valueFrom"]["fieldRef"]["fieldPath"]
                variables[one["name"]] = metadata[field.removeprefix("metadata.")]
        volumes = {one["name"]: self._volume(one, security["fsGroup"]) for one in spec["volumes"]}
        mounts = [
            (volumes[one["name"]], one["mountPath"], one.get("readOnly", False))
            for one in container["volumeMounts"]
        ]
        user = security["runAsUser"], security["runAsGroup"]
        return Container(host, [*map(expand, container["command"])], variables, mounts, user)

    def _volume(self, volume: dict, group: int) -> Path:
        if claim := volume.get("persistentVolumeClaim"):
            path = self.volume_of(claim["claimName"])
        else:
            path = Path(tempfile.mkdtemp(dir=self.runtime.home))
        if source := volume.get("secret"):
            self._secrets[path] = source
            self._write_secret(path, source)
        os.chown(path, 0, group)
        path.chmod(0o2770)
        return path

    def _write_secret(self, path: Path, source: dict) -> None:
        """Like the kubelet, replace all files at once by renaming a symbolic link."""
        entries = self.release.secret(source["secretName"])
        if "items" in source:
            entries = {item["path"]: entries[item["key"]] for item in source["items"]}
        version = Path(tempfile.mkdtemp(dir=path, prefix=".."))
        version.chmod(0o755)
        for name, text in entries.items():
            (version / name).write_text(text)
            (version / name).chmod(source["defaultMode"])
            if not (path / name).is_symlink():
                (path / name).symlink_to(f"..data/{name}")
        (path / "..next").symlink_to(version.name)
        (path / "..next").replace(path / "..data")
