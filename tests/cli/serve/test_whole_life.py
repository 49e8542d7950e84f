"""The life of a member as a process, over TLS with client certificates."""

import signal
from pathlib import Path

import pytest

import trioetcd
from tests.cli.serve.command_line import serving
from tests.free_port import free_port
from trioetcd.cli.main import main

pytestmark = pytest.mark.realtime

KEYS = 500


@pytest.fixture
def certificates(tmp_path: Path) -> Path:
    folder = tmp_path / "tls"
    for words in (["init"], ["node", "server", "--hosts", "127.0.0.1"], ["client", "client"]):
        assert main(["util", "certs", *words, "--dir", str(folder)]) == 0
    return folder


def test_writes_survive_a_kill_and_are_in_a_backup(tmp_path: Path, certificates: Path):
    port, peer = free_port(), f"http://127.0.0.1:{free_port()}"
    url = f"https://127.0.0.1:{port}"
    flags = [
        *(f"--{name}-client-urls={url}" for name in ("listen", "advertise")),
        *(f"--{name}={peer}" for name in ("listen-peer-urls", "initial-advertise-peer-urls")),
        f"--initial-cluster=default={peer}",
        "--client-cert-auth",
        f"--trusted-ca-file={certificates / 'ca.pem'}",
        f"--cert-file={certificates / 'server.pem'}",
        f"--key-file={certificates / 'server-key.pem'}",
    ]
    tls = trioetcd.TLSSettings(
        trusted_ca_file=str(certificates / "ca.pem"),
        cert_file=str(certificates / "client.pem"),
        key_file=str(certificates / "client-key.pem"),
    )
    backup, restored = tmp_path / "backup.db", tmp_path / "restored"
    with trioetcd.blocking.open_client(url, tls=tls) as client:
        with serving(f"--data-dir={tmp_path / 'data'}", *flags) as process:
            for number in range(KEYS):
                client.put(f"key-{number:03}", str(number))
            client.maintenance.defragment()
            process.send_signal(signal.SIGKILL)
            process.wait(60)
        with serving(f"--data-dir={tmp_path / 'data'}", *flags):
            found = client.get_prefix("key-").items
            assert [each.text for each in found] == list(map(str, range(KEYS)))
            client.maintenance.save_snapshot(backup)
    arguments = ["--data-dir", str(restored), "--initial-cluster", f"default={peer}"]
    arguments += ["--initial-advertise-peer-urls", peer]
    assert main(["util", "snapshot", "restore", str(backup), *arguments]) == 0
    with (
        serving(f"--data-dir={restored}", *flags),
        trioetcd.blocking.open_client(url, tls=tls) as client,
    ):
        assert client.count_prefix("key-") == KEYS
