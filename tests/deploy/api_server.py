"""A real kube-apiserver, which stores its state in trioetcd, and Helm releases in it.

No controller runs, so nothing happens to the resources unless a test does it.
"""

import json
import ssl
from base64 import b64decode, b64encode
from collections.abc import Iterator
from contextlib import closing, contextmanager
from dataclasses import dataclass
from http.client import HTTPSConnection
from pathlib import Path

from tests.architecture.source import ROOT
from tests.deploy.commands import PATIENCE, Failed, background, run
from tests.free_port import free_port
from tests.interop.misfortunes import until
from tests.interop.processes import running
from tests.prerequisites import require_program
from tests.wire.ca_files import Authority

CHART = ROOT / "deploy" / "helm" / "trioetcd"
PLAIN = "tls.client.enabled=false"
TOKEN = "test"
GROUPS = {"statefulsets": "apis/apps/v1", "jobs": "apis/batch/v1"}


@dataclass(frozen=True)
class APIServer:
    home: Path
    port: int

    def request(self, method: str, path: str, body: dict | None = None) -> str:
        """Raises Failed."""
        context = ssl.create_default_context(cafile=self.home / "ca.pem")
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT  # the test CA has no key identifiers
        kind = "merge-patch+json" if method == "PATCH" else "json"
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": f"application/{kind}"}
        with closing(HTTPSConnection("127.0.0.1", self.port, context=context)) as connection:
            connection.request(method, path, body and json.dumps(body), headers)
            response = connection.getresponse()
            text = response.read().decode()
        if response.status >= 300:
            raise Failed(text)
        return text


@contextmanager
def api_server(home: Path, *flags: str) -> Iterator[APIServer]:
    program, server = require_program("kube-apiserver"), APIServer(home, free_port())
    pair = Authority(home).issue("api", common_name="api")
    (home / "tokens").write_text(f"{TOKEN},admin,1,system:masters\n")
    cluster = {"server": f"https://127.0.0.1:{server.port}", "certificate-authority": "ca.pem"}
    kubeconfig = {
        "clusters": [{"name": "test", "cluster": cluster}],
        "users": [{"name": "test", "user": {"token": TOKEN}}],
        "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
        "current-context": "test",
    }
    (home / "kubeconfig").write_text(json.dumps(kubeconfig))
    with (
        running("trioetcd", home / "store", ["--unsafe-no-fsync"]) as store,
        (home / "log").open("w") as log,
        background(
            program,
            f"--etcd-servers=http://{store.address}",
            "--bind-address=127.0.0.1",
            "--advertise-address=127.0.0.1",
            "--endpoint-reconciler-type=none",
            f"--secure-port={server.port}",
            f"--tls-cert-file={pair.cert_file}",
            f"--tls-private-key-file={pair.key_file}",
            f"--token-auth-file={home}/tokens",
            f"--service-account-key-file={pair.cert_file}",
            f"--service-account-signing-key-file={pair.key_file}",
            "--service-account-issuer=test",
            "--service-cluster-ip-range=10.2.0.0/16",
            "--disable-admission-plugins=ServiceAccount,StorageObjectInUseProtection",
            *flags,
            stderr=log,
        ),
    ):
        until(
            "the API server",
            lambda: server.request("GET", "/readyz"),
            PATIENCE,
            (home / "log").read_text,
        )
        yield server


class Release:
    """The release `etcd`, in a new namespace that enforces the strictest Pod Security Standard."""

    def __init__(self, server: APIServer, namespace: str) -> None:
        self._server = server
        self.namespace = namespace
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        server.request(
            "POST", "/api/v1/namespaces", {"metadata": {"name": namespace, "labels": labels}}
        )

    def helm(self, *words: object) -> str:
        home = self._server.home
        environment = {"HOME": str(home), "KUBECONFIG": f"{home}/kubeconfig"}
        return run(require_program("helm"), "-n", self.namespace, *words, env=environment)

    def set(self, *values: str) -> str:
        """Install the chart, or upgrade it with these values in addition to the earlier ones.

        Clients get no TLS unless the values ask for it.
        """
        is_new = "etcd" not in self.helm("list", "--short").split()
        flags = [f"--set={value}" for value in ([PLAIN, *values] if is_new else values)]
        return self.helm("upgrade", "--install", "--reuse-values", "etcd", CHART, *flags)

    def api(self, path: str, method: str = "GET", body: dict | None = None) -> dict:
        """Make a request for a resource of the namespace, such as `secrets/etcd-root`."""
        group = GROUPS.get(path.partition("/")[0], "api/v1")
        url = f"/{group}/namespaces/{self.namespace}/{path}"
        return json.loads(self._server.request(method, url, body))

    def secret(self, name: str) -> dict[str, str]:
        data = self.api(f"secrets/{name}")["data"]
        return {key: b64decode(value).decode() for key, value in data.items()}

    def create_secret(self, name: str, entries: dict[str, str]) -> None:
        data = {key: b64encode(value.encode()).decode() for key, value in entries.items()}
        self.api("secrets", "POST", {"metadata": {"name": name}, "data": data})

    def claim(self, name: str) -> str:
        """Create the claim unless it exists, and return its unique id."""
        try:
            found = self.api(f"persistentvolumeclaims/{name}")
        except Failed:
            spec = {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}
            found = self.api(
                "persistentvolumeclaims", "POST", {"metadata": {"name": name}, "spec": spec}
            )
        return found["metadata"]["uid"]
