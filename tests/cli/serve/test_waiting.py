"""What a process says while it waits to start, and that it reports to be ready only afterwards."""

import json
import socket
import subprocess
import sys
import time

import pytest

from tests.architecture.source import ROOT
from tests.cli.serve.command_line import DEADLINE, flags, page, serving
from tests.free_port import free_port
from tests.polling import assert_in_time

pytestmark = [pytest.mark.realtime, pytest.mark.slow]

LISTENING = "configuring client listeners"
REASON = "cannot tell whether a cluster exists without b"


def test_a_waiting_member_gives_its_reason_and_is_ready_when_the_wait_ends(tmp_path, monkeypatch):
    clients = {name: free_port() for name in "ab"}
    peers = {name: free_port() for name in "ab"}
    founders = ",".join(f"{name}=http://127.0.0.1:{port}" for name, port in peers.items())
    a, b = (
        [
            f"--name={name}",
            f"--founders={founders}",
            *flags(tmp_path / name, clients[name], peers[name]),
        ]
        for name in "ab"
    )
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as systemd:
        systemd.bind(str(tmp_path / "notify"))
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        with serving(*a, said=LISTENING):
            monkeypatch.delenv("NOTIFY_SOCKET")
            status, body = _first_page(clients["a"], "/health")
            assert (status, json.loads(body)["health"]) == (503, "false")
            assert REASON in json.loads(body)["reason"]
            assert page(clients["a"], "/readyz")[0] == 503
            assert page(clients["a"], "/livez")[0] == 200
            assert REASON in " ".join(_doctor(clients["a"]).split())
            with pytest.raises(BlockingIOError):
                systemd.recv(100, socket.MSG_DONTWAIT)
            with serving(*b):
                systemd.settimeout(DEADLINE)
                assert systemd.recv(100) == b"READY=1"
                assert page(clients["a"], "/health")[0] == 200


def _first_page(port, path):
    deadline = time.monotonic() + DEADLINE
    while True:
        try:
            return page(port, path)
        except ConnectionRefusedError:
            assert_in_time(time.monotonic() < deadline, "the client port does not open")
            time.sleep(0.05)


def _doctor(port):
    command = [sys.executable, "-m", "trioetcd", "ctl", f"--endpoints=127.0.0.1:{port}", "doctor"]
    done = subprocess.run(command, capture_output=True, text=True, cwd=ROOT, timeout=DEADLINE)
    assert done.returncode != 0
    return done.stdout + done.stderr
