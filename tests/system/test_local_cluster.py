"""scripts/local_cluster.py on ports of its own; tests/docs runs local-cluster.sh itself."""

from __future__ import annotations

import signal
import socket
from itertools import takewhile

from tests.free_port import free_port
from tests.system.local_cluster import started


def test_a_second_cluster_is_refused_and_ctrl_c_is_quiet(tmp_path):
    ports = [free_port() for _ in range(6)]
    with started(tmp_path, ports) as first:
        hint = "".join(takewhile(lambda line: not line.startswith("Ctrl-C"), first.stdout))
        assert "trioetcd ctl put" in hint
        assert "etcdctl " not in hint
        with started(tmp_path, ports, "--fresh") as second:
            assert "already running" in second.communicate()[0]
            assert second.returncode == 1
        assert (tmp_path / ".local-cluster/http/node0.etcd").exists()
        first.send_signal(signal.SIGINT)
        assert first.communicate()[0] == "stopped; data are kept in .local-cluster/http\n"
        assert first.returncode == 0


def test_a_busy_port_is_named(tmp_path):
    with socket.create_server(("127.0.0.1", 0)) as other:
        busy = other.getsockname()[1]
        with started(tmp_path, [*(free_port() for _ in range(5)), busy]) as process:
            assert process.communicate()[0].startswith(f"ports in use: {busy};")
            assert process.returncode == 1
