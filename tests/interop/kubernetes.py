"""Kubernetes on three members: pods are rolled out while etcd's members die.

    python -m tests.interop.kubernetes PROGRAMS                      # on trioetcd
    python -m tests.interop.kubernetes PROGRAMS --server etcd-3.5.1  # on Go's

PROGRAMS is a directory with kube-apiserver, kube-controller-manager and kube-scheduler, such as
that of conda-forge's kubernetes-server.  No container runs: the nodes are those of kubemark if the
directory has it, and are otherwise simulated by `kubernetes_nodes`.

Prints a line for each step, and etcd's latency as the API server measures it.  Exits with 1 if a
step does not finish, or if what the API server knows from its watches is not what etcd holds.
"""

import argparse
import json
import re
import shutil
import signal
import ssl
import subprocess
import sys
import tempfile
import threading
import urllib.request
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

from tests.free_port import free_port
from tests.interop.commands import make_certificates
from tests.interop.kubernetes_nodes import run_nodes
from tests.interop.misfortunes import NotGotOver, until
from tests.interop.processes import KINDS, Server
from tests.interop.trio_of_servers import NAMES, Trio, started, until_one_leads
from tests.polling import late_means
from tests.sim.checks.violations import MissedEvent

STEP_SECONDS = 180.0
PAGE = 7  # pods
TOKEN = "secret"
DEPLOYMENT = "/apis/apps/v1/namespaces/default/deployments"
PODS = "/api/v1/namespaces/default/pods"


def unverified() -> ssl.SSLContext:
    """For servers that were started here, with certificates that were made here."""
    context = ssl.create_default_context()
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    return context


class Plane:
    """The API server, what keeps its promises, and nodes."""

    def __init__(self, programs: Path, home: Path, etcd: Sequence[str]) -> None:
        """`etcd`: addresses of its members; `home` has ca.pem, etcd.pem and etcd-key.pem."""
        self._programs = programs
        self._home = home
        self._etcd = ",".join(f"https://{address}" for address in etcd)
        self.port = free_port()
        self._url = f"https://127.0.0.1:{self.port}"
        self._tls = unverified()
        self._running: dict[str, subprocess.Popen[bytes]] = {}
        self._nodes: dict[str, tuple[str, ...]] = {}  # their flags
        self._stopped = threading.Event()
        (home / "tokens").write_text(f'{TOKEN},admin,1,"system:masters"\n')
        (home / "kubeconfig").write_text(json.dumps(self._kubeconfig()))

    def _kubeconfig(self) -> dict[str, Any]:
        cluster = {"server": self._url, "insecure-skip-tls-verify": True}
        return {
            "apiVersion": "v1",
            "kind": "Config",
            "clusters": [{"name": "a", "cluster": cluster}],
            "users": [{"name": "a", "user": {"token": TOKEN}}],
            "contexts": [{"name": "a", "context": {"cluster": "a", "user": "a"}}],
            "current-context": "a",
        }

    def _start(self, name: str, program: str, *flags: str) -> None:
        with open(self._home / f"{name}.log", "ab") as log:
            self._running[name] = subprocess.Popen(
                [str(self._programs / program), *flags],
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                cwd=self._home,
            )

    def start_server(self) -> None:
        key = "etcd-key.pem"
        self._start(
            "api",
            "kube-apiserver",
            f"--etcd-servers={self._etcd}",
            "--etcd-cafile=ca.pem",
            "--etcd-certfile=etcd.pem",
            f"--etcd-keyfile={key}",
            "--etcd-compaction-interval=20s",
            "--service-account-key-file=etcd.pem",
            f"--service-account-signing-key-file={key}",
            "--service-account-issuer=https://interop",
            "--service-cluster-ip-range=10.2.0.0/16",
            "--token-auth-file=tokens",
            "--authorization-mode=RBAC",
            "--bind-address=127.0.0.1",
            "--advertise-address=10.0.0.1",  # nobody goes there, but it may not be a loopback
            f"--secure-port={self.port}",
            "--cert-dir=api",
        )

    def start_others(self, nodes: int) -> None:
        known = "--kubeconfig=kubeconfig"
        self._start("controllers", "kube-controller-manager", known, "--cert-dir=controllers")
        self._start("scheduler", "kube-scheduler", known)
        names = [f"node{number}" for number in range(nodes)]
        if not (self._programs / "kubemark").exists():
            threading.Thread(target=run_nodes, args=(self.ask, names, self._stopped)).start()
            return
        for name in names:
            self._nodes[name] = (
                "--morph=kubelet",
                f"--name={name}",
                known,
                "--use-host-image-service=false",
                f"--kubelet-port={free_port()}",
                f"--kubelet-read-only-port={free_port()}",
            )
            self._start(name, "kubemark", *self._nodes[name])

    def kill(self, name: str = "") -> None:
        """One, or all."""
        if not name:
            self._stopped.set()
        for one in [name] if name else list(self._running):
            process = self._running.pop(one)
            process.kill()
            process.wait()

    def ask(self, path: str, body: dict[str, Any] | None = None, method: str = "GET") -> bytes:
        kind = "merge-patch+json" if method == "PATCH" else "json"
        request = urllib.request.Request(
            self._url + path,
            None if body is None else json.dumps(body).encode(),
            {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"},
            method=method,
        )
        with urllib.request.urlopen(request, timeout=30, context=self._tls) as answer:
            said: bytes = answer.read()
        return said

    def get(self, path: str) -> dict[str, Any]:
        found: dict[str, Any] = json.loads(self.ask(path))
        return found

    def until(self, what: str, holds: Callable[[], bool]) -> float:
        """Seconds that it took."""

        def holds_yet() -> bool:
            self._look_after()
            return holds()

        return until(what, holds_yet, STEP_SECONDS, lambda: self._log_end("api"))

    def _look_after(self) -> None:
        """Nodes die of a race in kubemark's pretended files, and are started again."""
        for name, process in list(self._running.items()):
            if process.poll() is None:
                continue
            if name not in self._nodes:
                raise NotGotOver(f"{name} has ended\n{self._log_end(name)}")
            self._start(name, "kubemark", *self._nodes[name])

    def _log_end(self, name: str) -> str:
        return (self._home / f"{name}.log").read_text(errors="replace")[-4000:]

    def waits(self) -> dict[str, list[float]]:
        """How many seconds the API server has waited for etcd, and how often, by operation."""
        text = self.ask("/metrics").decode()
        sums: dict[str, list[float]] = {}
        for place, part in enumerate(("sum", "count")):
            line = rf'^etcd_request_duration_seconds_{part}{{.*operation="(\w+)".*}} (\S+)$'
            for operation, value in re.findall(line, text, re.MULTILINE):
                sums.setdefault(operation, [0.0, 0.0])[place] += float(value)
        return sums

    def latencies(self) -> str:
        """Mean milliseconds of etcd's answers, by what the API server asked."""
        waits = sorted(self.waits().items())
        return ", ".join(f"{name} {1000 * s / n:.1f}" for name, (s, n) in waits)


class Play:
    def __init__(self, plane: Plane, etcd: Sequence[Server], pods: int) -> None:
        self._plane = plane
        self._etcd = etcd
        self._pods = pods
        self._release = 0

    def step(self, what: str, act: Callable[[], str]) -> None:
        note = act()
        took = self._plane.until("every pod is there and ready", self._is_whole)
        self._compare()
        print(f"{what:<22} {note}; whole after {took:.1f} s", flush=True)

    def _is_whole(self) -> bool:
        found = self._plane.get(f"{DEPLOYMENT}/web")
        status = found["status"]
        return (
            status.get("observedGeneration") == found["metadata"]["generation"]
            and status.get("updatedReplicas", 0) == status.get("readyReplicas", 0) == self._pods
            and len(self._versions(PODS)) == self._pods
        )

    def _versions(self, path: str) -> dict[str, str]:
        """Of all that is there."""
        items = self._plane.get(path)["items"]
        return {one["metadata"]["name"]: one["metadata"]["resourceVersion"] for one in items}

    def _compare(self) -> None:
        """What the watches have told, what etcd holds, and the same by pages."""

        def is_same() -> bool:
            held = self._versions(PODS)
            paged, following = {}, ""
            while True:
                page = self._plane.get(f"{PODS}?limit={PAGE}&continue={following}")
                names = [one["metadata"] for one in page["items"]]
                paged |= {one["name"]: one["resourceVersion"] for one in names}
                following = page["metadata"].get("continue", "")
                if not following:
                    return held == paged == self._versions(f"{PODS}?resourceVersion=0")

        with late_means(MissedEvent):
            self._plane.until("the API server's cache is what etcd holds", is_same)

    def _roll_out(self) -> None:
        """Every pod is replaced by one of the next release."""
        self._release += 1
        labels = {"metadata": {"labels": {"release": str(self._release)}}}
        self._plane.ask(f"{DEPLOYMENT}/web", {"spec": {"template": labels}}, "PATCH")

    # -- What happens

    def deployment(self) -> str:
        labels = {"app": "web"}
        container = {"name": "web", "image": "web"}
        pod = {"metadata": {"labels": labels}, "spec": {"containers": [container]}}
        spec = {"replicas": self._pods, "selector": {"matchLabels": labels}, "template": pod}
        self._plane.ask(DEPLOYMENT, {"metadata": {"name": "web"}, "spec": spec}, "POST")
        return f"{self._pods} pods"

    def roll_out(self) -> str:
        self._roll_out()
        return f"release {self._release}"

    def leader_killed(self) -> str:
        self._roll_out()
        leader = until_one_leads(self._etcd)
        leader.kill()
        until_one_leads([one for one in self._etcd if one is not leader])
        leader.start()
        return f"release {self._release} while etcd's leader is killed"

    def members_restarted(self) -> str:
        self._roll_out()
        for one in self._etcd:
            one.stop()
            one.start()
            until_one_leads(self._etcd)
        return f"release {self._release} while etcd's members restart in turn"

    def server_killed(self) -> str:
        self._roll_out()
        self._plane.kill("api")
        self._plane.start_server()
        return f"release {self._release} while the API server is killed"

    def nothing_left(self) -> str:
        self._plane.ask(f"{DEPLOYMENT}/web", {"spec": {"replicas": 0}}, "PATCH")
        count, self._pods = self._pods, 0
        return f"{count} pods ended"


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("programs", type=Path)
    parser.add_argument("--server", choices=KINDS, default="trioetcd")
    parser.add_argument("--nodes", type=int, default=3)
    parser.add_argument("--pods", type=int, default=100)
    options = parser.parse_args()
    home = Path(tempfile.mkdtemp(prefix="kubernetes-"))
    with ExitStack() as stack:
        stack.callback(shutil.rmtree, home, ignore_errors=True)
        make_certificates(home)
        trio = Trio(home / "etcd", kind=options.server, certificates=home)
        members = stack.enter_context(started([trio.member(name) for name in NAMES]))
        plane = Plane(options.programs.absolute(), home, [one.address for one in members])
        stack.callback(plane.kill)
        play = Play(plane, members, options.pods)
        try:
            plane.start_server()
            took = plane.until("the API server is ready", lambda: plane.ask("/readyz") == b"ok")
            plane.start_others(options.nodes)
            print(f"{options.server}: the API server is ready after {took:.1f} s", flush=True)
            play.step("deployment", play.deployment)
            play.step("roll-out", play.roll_out)
            play.step("leader killed", play.leader_killed)
            play.step("members restarted", play.members_restarted)
            play.step("API server killed", play.server_killed)
            play.step("nothing left", play.nothing_left)
            print(f"etcd's answers to it since then, ms: {plane.latencies()}")
        except NotGotOver as error:
            print(f"FAILED {error}", file=sys.stderr)
            return 1
    return 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    sys.exit(main())
