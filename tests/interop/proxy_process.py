"""A gRPC proxy in a process of its own: trioetcd's, or that of a release of Go's etcd."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.interop.processes import Server, serve_command


class ProxyProcess(Server):
    ready_line = "started gRPC proxy"

    def _command(self) -> list[str]:
        program = [word for word in serve_command(self.kind) if word != "serve"]
        own = [f"--listen-addr={self.address}", f"--advertise-client-url={self.address}"]
        return [*program, "grpc-proxy", "start", *own, *self.flags]


@contextmanager
def running_proxy(home: Path, *flags: str, kind: str = "trioetcd") -> Iterator[ProxyProcess]:
    proxy = ProxyProcess(kind, home, flags)
    proxy.start()
    try:
        yield proxy
    finally:
        proxy.kill()
