"""For scripts/bench.py: servers that speak TLS, and the update of an object as Kubernetes sends it.

Clients usually show no certificate, since h2load has none: it is looked at in the handshake only.
Members show theirs to each other.
"""

import time
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from trioetcd.cli.util.certificates import authority, issue, new_key
from trioetcd.wire.pb import etcdserverpb

OBJECT_BYTES = 4096  # of a typical object of Kubernetes
CPUCLOCK_SCHED = 2  # Linux: with a process's id, the number of the clock of its CPU time
KEY = b"/registry/pods/default/bench"


@dataclass(frozen=True)
class Security:
    """What is spoken on the ports of a cluster, and the files for it."""

    clients: bool = False
    members: bool = False
    folder: Path = Path()
    is_mutual: bool = False  # clients show client.pem, which client-ca.pem has signed

    @property
    def client_scheme(self) -> str:
        return "https" if self.clients else "http"

    @property
    def peer_scheme(self) -> str:
        return "https" if self.members else "http"

    def server_flags(self) -> list[str]:
        ca, cert, key = (str(self.folder / name) for name in ("ca.pem", "cert.pem", "key.pem"))
        flags = []
        if self.clients:
            flags += [f"--cert-file={cert}", f"--key-file={key}"]
        if self.is_mutual:
            flags += [f"--trusted-ca-file={self.folder / 'client-ca.pem'}", "--client-cert-auth"]
        if self.members:
            flags += [f"--peer-cert-file={cert}", f"--peer-key-file={key}"]
            flags += [f"--peer-trusted-ca-file={ca}", "--peer-client-cert-auth"]
        return flags

    def client_flags(self) -> list[str]:
        """Of etcdctl."""
        flags = [f"--cacert={self.folder / 'ca.pem'}"] if self.clients else []
        if self.is_mutual:
            flags += [f"--{flag}={self.folder / 'client.pem'}" for flag in ("cert", "key")]
        return flags


def security(kind: str, folder: Path) -> Security:
    """`kind` is "" (all plain), "clients" or "all"; certificates are made in `folder`."""
    if not kind:
        return Security()
    now = datetime.now(UTC)
    ca, key = authority("bench", "ecdsa", 10, now), new_key("ecdsa")
    pair = issue(ca, "bench", ["127.0.0.1", "localhost"], server=True, key=key, days=10, now=now)
    (folder / "ca.pem").write_bytes(ca.certificate)
    (folder / "cert.pem").write_bytes(pair.certificate)
    (folder / "key.pem").write_bytes(pair.key)
    return Security(clients=True, members=kind == "all", folder=folder)


def update() -> etcdserverpb.TxnRequest:
    """Compare the object's revision, put it, else read it.

    Kubernetes names the revision it has read; "any" costs the server the same, and the same
    request can be sent again and again.
    """
    request = etcdserverpb.TxnRequest()
    comparison = request.compare.add()
    comparison.key, comparison.mod_revision = KEY, -1
    comparison.target = etcdserverpb.Compare.MOD
    comparison.result = etcdserverpb.Compare.GREATER
    put = request.success.add().request_put
    put.key, put.value = KEY, b"v" * OBJECT_BYTES
    request.failure.add().request_range.key = KEY
    return request


class Cost:
    """CPU time that a cluster's members have used, in seconds, its leader's first."""

    def __init__(self, leader: int, others: list[int]) -> None:
        self._processes = [leader, *others]
        self._began = [processor_seconds(process) for process in self._processes]

    def per_call(self, calls: int) -> tuple[float, float]:
        """Microseconds of the leader, and of one follower, since this was made."""
        used = [
            1e6 * (processor_seconds(process) - began) / calls
            for process, began in zip(self._processes, self._began, strict=True)
        ]
        return used[0], sum(used[1:]) / max(len(used) - 1, 1)


def processor_seconds(process: int) -> float:
    """Of all threads, those that have ended included."""
    return time.clock_gettime(~process << 3 | CPUCLOCK_SCHED)
