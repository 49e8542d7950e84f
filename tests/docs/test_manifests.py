"""The manifests and the Compose file: their commands run as processes, and their probes respond.

Every host and port of a pod becomes a free port of this machine, and every mount a directory.
"""

import re
import shlex
import shutil
import subprocess
import sys
from collections import defaultdict
from contextlib import ExitStack
from http.client import HTTPConnection
from pathlib import Path

import pytest
import yaml

from tests.architecture.source import ROOT
from tests.free_port import free_port
from tests.interop.processes import READY, clean_environment
from tests.polling import wait_until
from tests.prerequisites import require_program
from tests.promises.history import unpack
from tests.wire.ca_files import Authority
from trioetcd.cli.main import main

pytestmark = pytest.mark.realtime

DEPLOY = ROOT / "deploy"
PROBES = ("startupProbe", "livenessProbe", "readinessProbe")
LOGIN = "--user=root:s3cret"


def manifest(name: str, kind: str) -> dict:
    documents = yaml.safe_load_all((DEPLOY / "kubernetes" / name).read_text())
    return next(one for one in documents if one["kind"] == kind)


class Kubelet:
    """Runs the container of a manifest, once for each pod."""

    def __init__(self, home: Path, stack: ExitStack) -> None:
        self.home = home
        self.ports: dict[tuple[str, int], int] = defaultdict(free_port)
        self.secrets: dict[str, dict[str, str]] = {}
        self._stack = stack
        # The image's own command creates the links.
        [line] = re.findall(r"trioetcd (util link \S+)", (DEPLOY / "Containerfile").read_text())
        assert main(shlex.split(line.replace(" /", f" {home}/"))) == 0
        self.bin = home / "usr/local/bin"

    def start(self, container: dict, pod: str, hosts: dict[str, str]) -> subprocess.Popen[str]:
        """`hosts` has the pod of each host name; all other addresses are this pod's."""

        def local(found: re.Match[str]) -> str:
            host, port = found[1], int(found[2])
            # kubeadm listens on the same port twice: on loopback, and on the node's address.
            owner = f"{pod} loopback" if found[0] == "127.0.0.1:2379" else hosts.get(host, pod)
            return f"127.0.0.1:{self.ports[owner, port]}"

        text = "\n".join(container["command"][1:])
        variables = self._variables(container, pod)
        text = re.sub(r"\$\((\w+)\)", lambda found: variables[found[1]], text)
        text = re.sub(r"(?<=//)([\w.-]+):(\d+)", local, text)
        for mount in container["volumeMounts"]:
            shared = self.home / mount["name"]
            volume = shared if shared.exists() else self.home / pod / mount["name"]
            text = text.replace(f"={mount['mountPath']}", f"={volume}")
        assert text.count("=/") == text.count(f"={self.home}"), "a path is on no volume"
        command = [self.bin / container["command"][0], *text.split("\n")]
        return self._run(command, clean_environment(**variables))

    def _variables(self, container: dict, pod: str) -> dict[str, str]:
        fields, variables = {"metadata.name": pod, "metadata.namespace": "default"}, {}
        for one in container.get("env", ()):
            match one.get("valueFrom"):
                case None:
                    variables[one["name"]] = one["value"]
                case {"fieldRef": {"fieldPath": path}}:
                    variables[one["name"]] = fields[path]
                case {"secretKeyRef": source} if source["name"] in self.secrets:
                    variables[one["name"]] = self.secrets[source["name"]][source["key"]]
                case missing:
                    assert missing["secretKeyRef"]["optional"]
        return variables

    def compose_up(self, name: str, service: dict) -> subprocess.Popen[str]:
        """Run a service of a Compose file with its variables."""

        def local(found: re.Match[str]) -> str:
            owner = name if found[1] == "0.0.0.0" else found[1]
            return f"127.0.0.1:{self.ports[owner, int(found[2])]}"

        [mount] = [volume.partition(":")[2] for volume in service["volumes"]]
        variables = {
            key: re.sub(r"(?<=//)([\w.-]+):(\d+)", local, text).replace(
                mount, f"{self.home}/{name}"
            )
            for key, text in service["environment"].items()
        }
        assert variables["ETCD_DATA_DIR"].startswith(str(self.home)), "the data is on no volume"
        return self._run([self.bin / "etcd"], clean_environment(**variables))

    def _run(self, command: list, environment: dict[str, str]) -> subprocess.Popen[str]:
        process = subprocess.Popen(command, stderr=subprocess.PIPE, text=True, env=environment)
        self._stack.enter_context(process)
        self._stack.callback(process.kill)
        return process

    def probe(self, container: dict, pod: str, name: str) -> int:
        get = container[name]["httpGet"]
        named = {port["name"]: port["containerPort"] for port in container.get("ports", ())}
        port = self.ports[pod, named.get(get["port"], get["port"])]
        connection = HTTPConnection("127.0.0.1", port, timeout=30)
        self._stack.callback(connection.close)
        connection.request("GET", get["path"])
        return connection.getresponse().status

    def etcdctl(self, pod: str, *words: str) -> str:
        endpoint = f"--endpoints=127.0.0.1:{self.ports[pod, 2379]}"
        command = [self.bin / "etcdctl", endpoint, "--command-timeout=30s", *words]
        return subprocess.check_output(command, text=True, env=clean_environment())


def wait_for(process: subprocess.Popen[str], *messages: str) -> None:
    """Read the log until it has had all messages."""
    log = ""
    while not all(message in log for message in messages):
        line = process.stderr.readline()
        assert line, f"the member has exited:\n{log}"
        log += line


@pytest.fixture
def kubelet(tmp_path):
    with ExitStack() as stack:
        yield Kubelet(tmp_path, stack)


def test_kubeadms_static_pod_serves_and_passes_its_probes(kubelet):
    [container] = manifest("kubeadm-etcd.yaml", "Pod")["spec"]["containers"]
    certs = kubelet.home / "control-1/etcd-certs"
    certs.mkdir(parents=True)
    authority = Authority(certs)
    authority.write(str(certs / "ca.crt"))
    for name in ("server", "peer", "healthcheck-client"):
        pair = authority.issue(name, common_name=name)
        Path(pair.cert_file).rename(certs / f"{name}.crt")
        Path(pair.key_file).rename(certs / f"{name}.key")
    wait_for(kubelet.start(container, "control-1", {}), READY, "serving metrics")
    assert [kubelet.probe(container, "control-1", name) for name in PROBES] == [200] * 3
    client = certs / "healthcheck-client"
    tls = (f"--cacert={certs}/ca.crt", f"--cert={client}.crt", f"--key={client}.key")
    assert "is healthy" in kubelet.etcdctl("control-1", *tls, "endpoint", "--cluster", "health")


@pytest.fixture
def container(kubelet) -> dict:
    """The container of statefulset.yaml, whose Secrets exist."""
    (volume := kubelet.home / "peer-tls").mkdir()
    page = (ROOT / "docs/operate/kubernetes.md").read_text("utf-8").replace("\\\n", "")
    [command] = re.findall(r"^openssl req .*", page, re.MULTILINE)
    words = shlex.split(command.replace("DNS:", "IP:127.0.0.1,DNS:"))
    subprocess.run([require_program("openssl"), *words[1:]], cwd=volume, check=True)
    for key, file in re.findall(r"--from-file=(\S+)=(peer\S+)", page):
        shutil.copy(volume / file, volume / key)
    kubelet.secrets["etcd-root"] = {"password": "s3cret"}
    [found] = manifest("statefulset.yaml", "StatefulSet")["spec"]["template"]["spec"]["containers"]
    return found


def test_the_statefulset_is_live_without_a_quorum_and_ready_and_closed_with_one(kubelet, container):
    found = manifest("statefulset.yaml", "StatefulSet")
    spec = found["spec"]
    pods = [f"{found['metadata']['name']}-{number}" for number in range(spec["replicas"])]
    hosts = {f"{pod}.{spec['serviceName']}": pod for pod in pods}
    first = kubelet.start(container, pods[0], hosts)
    wait_for(first, "serving metrics")
    assert [kubelet.probe(container, pods[0], name) for name in PROBES] == [200, 200, 503]
    for process in [first, *[kubelet.start(container, pod, hosts) for pod in pods[1:]]]:
        wait_for(process, READY)
    report = kubelet.etcdctl(pods[0], LOGIN, "endpoint", "--cluster", "health")
    assert report.count("is healthy") == 3
    assert {kubelet.probe(container, pod, name) for pod in pods for name in PROBES} == {200}
    assert_closed(kubelet, pods[0])


def assert_closed(kubelet: Kubelet, pod: str) -> None:
    with pytest.raises(subprocess.CalledProcessError):
        kubelet.etcdctl(pod, "get", "a")

    def may_call_peer_port(scheme: str, *flags: str) -> bool:
        url = f"{scheme}://127.0.0.1:{kubelet.ports[pod, 2380]}/members"
        return subprocess.run([require_program("curl"), "-fsk", *flags, url]).returncode == 0

    own = f"--cert {kubelet.home}/peer-tls/tls.crt --key {kubelet.home}/peer-tls/tls.key"
    assert may_call_peer_port("https", *own.split())
    assert not may_call_peer_port("https")
    assert not may_call_peer_port("http")


def test_the_statefulset_begins_no_cluster_without_its_password(kubelet, container):
    kubelet.secrets.clear()
    process = kubelet.start(container, "etcd-0", {})
    wait_for(process, "ALLOW_NONE_AUTHENTICATION=yes")
    assert process.wait() == 1


@pytest.mark.timeout(300)
def test_an_open_statefulset_of_0_11_is_closed_by_the_steps_in_the_changelog(kubelet, container):
    unpack("4502566f", kubelet.home, "deploy/kubernetes")
    *_, old = yaml.safe_load_all((kubelet.home / "deploy/kubernetes/statefulset.yaml").read_text())
    [open_container] = old["spec"]["template"]["spec"]["containers"]
    hosts = {f"etcd-{number}.etcd": f"etcd-{number}" for number in range(3)}
    pods = {pod: kubelet.start(open_container, pod, hosts) for pod in hosts.values()}
    for process in pods.values():
        wait_for(process, READY)

    def roll_out(new: dict) -> None:
        for pod in reversed(hosts.values()):
            pods[pod].terminate()
            pods[pod].communicate()
            pods[pod] = kubelet.start(new, pod, hosts)
            wait_for(pods[pod], READY)
            wait_until(lambda pod=pod: kubelet.probe(new, pod, PROBES[-1]) == 200, 60, pod)

    for command in ("put a kept", "user add root:s3cret", "auth enable"):
        kubelet.etcdctl("etcd-0", *command.split())
    [script] = re.findall(r"sed '(.*)' .*statefulset.yaml", (ROOT / "CHANGELOG.md").read_text())
    edited = subprocess.check_output(["sed", script], input=yaml.safe_dump(container), text=True)
    roll_out(yaml.safe_load(edited))
    for pod in pods:
        url = f"--peer-urls=https://127.0.0.1:{kubelet.ports[pod, 2380]}"
        kubelet.etcdctl("etcd-0", LOGIN, "member", "update", pod, url)
    roll_out(container)
    assert kubelet.etcdctl("etcd-2", LOGIN, "get", "a") == "a\nkept\n"
    assert_closed(kubelet, "etcd-2")


def test_replicas_of_the_statefulset_join_heal_and_are_removed(kubelet, container):
    hosts = {f"etcd-{number}.etcd": f"etcd-{number}" for number in range(4)}

    def members():
        lines = kubelet.etcdctl("etcd-1", LOGIN, "member", "list").splitlines()
        rows = [line.split(", ") for line in lines]
        return {row[2]: row[0] for row in rows if row[-1] == "false"}

    pods = {pod: kubelet.start(container, pod, hosts) for pod in hosts.values()}
    for process in pods.values():
        wait_for(process, READY)
    before = members()
    assert before.keys() == pods.keys()
    kubelet.etcdctl("etcd-0", LOGIN, "put", "a", "kept")
    pods["etcd-0"].kill()
    pods["etcd-0"].wait()
    shutil.rmtree(kubelet.home / "etcd-0")
    wait_for(kubelet.start(container, "etcd-0", hosts), READY)
    assert (kubelet.etcdctl("etcd-0", LOGIN, "get", "a"), members()) == ("a\nkept\n", before)
    pods["etcd-3"].kill()  # so that no member has to be connected for five seconds
    pods["etcd-3"].wait()
    kubelet.etcdctl("etcd-1", LOGIN, "member", "remove", before.pop("etcd-3"))
    assert members() == before
    wait_for(kubelet.start(container, "etcd-3", hosts), "delete its data directory")


@pytest.mark.parametrize("password", ["", "s3cret"])
def test_the_health_checks_of_the_compose_file_pass_while_there_is_a_quorum(kubelet, password):
    services = yaml.safe_load((DEPLOY / "compose.yaml").read_text())["services"]
    (kubelet.bin / "python").symlink_to(sys.executable)

    def is_healthy(name: str) -> bool:
        address = f"127.0.0.1:{kubelet.ports[name, 2379]}"
        _, program, *words = services[name]["healthcheck"]["test"]
        words = [word.replace("127.0.0.1:2379", address) for word in words]
        variables = clean_environment(ETCDCTL_ENDPOINTS=address)
        return subprocess.run([kubelet.bin / program, *words], env=variables).returncode == 0

    for service in services.values():
        assert (DEPLOY / service["build"]["context"] / service["build"]["dockerfile"]).is_file()
        if password:
            service["environment"]["ETCD_ROOT_PASSWORD"] = password
    processes = [kubelet.compose_up(name, service) for name, service in services.items()]
    for process in processes:
        wait_for(process, READY)
    assert all(map(is_healthy, services))
    login = [f"--user=root:{password}"] if password else []
    report = kubelet.etcdctl("etcd1", *login, "endpoint", "--cluster", "health")
    assert report.count("is healthy") == 3
    for process in processes[1:]:
        process.kill()
        process.wait()
    assert not is_healthy("etcd1")
