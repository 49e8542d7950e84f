"""A server that speaks TLS with its clients, on a free port."""

import subprocess
from collections.abc import Sequence
from pathlib import Path

from tests.interop.processes import Server


class SecureServer(Server):
    """Clients come over TLS; with a certificate, if it `asks` for one."""

    def __init__(
        self,
        kind: str,
        home: Path,
        certificates: Path,
        flags: Sequence[str] = (),
        *,
        name: str = "default",
        asks: bool = True,
    ) -> None:
        super().__init__(kind, home, flags, name=name)
        self._asks = asks
        self.certificates = certificates

    @property
    def certificate_flags(self) -> tuple[str, ...]:
        folder = self.certificates
        return (f"cacert={folder}/ca.pem", f"cert={folder}/etcd.pem", f"key={folder}/etcd-key.pem")

    def _command(self) -> list[str]:
        plain, folder = f"http://{self.address}", self.certificates
        words = [word.replace(plain, f"https://{self.address}") for word in super()._command()]
        own = [f"--cert-file={folder}/etcd.pem", f"--key-file={folder}/etcd-key.pem"]
        asked = ["--client-cert-auth", f"--trusted-ca-file={folder}/ca.pem"] if self._asks else []
        return [*words, *own, *asked]

    def etcdctl(
        self, *arguments: str, version: str = "3.4", check: bool = True
    ) -> subprocess.CompletedProcess[str]:
        flags = [f"--{flag}" for flag in self.certificate_flags]
        return super().etcdctl(*flags, *arguments, version=version, check=check)
