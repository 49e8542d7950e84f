"""The server as a process: what it says, how it stops, and why it does not start."""

import http.client
import json
import signal
import socket
import ssl
from pathlib import Path

import pytest

from tests.cli.serve.command_line import DEADLINE, flags, page, refused, serving
from tests.free_port import free_port
from trioetcd.cli.main import main

pytestmark = pytest.mark.realtime


@pytest.mark.parametrize(("number", "status"), [(signal.SIGTERM, -15), (signal.SIGINT, -2)])
def test_a_signal_stops_it_by_that_signal(tmp_path: Path, number: signal.Signals, status: int):
    with serving(*flags(tmp_path / "d", free_port(), free_port())) as process:
        process.send_signal(number)
        assert process.wait(DEADLINE) == status


def test_a_signal_stops_it_while_it_waits_for_a_leader(tmp_path: Path):
    peer, nobody = free_port(), free_port()
    members = f"--initial-cluster=default=http://127.0.0.1:{peer},b=http://127.0.0.1:{nobody}"
    alone = "prober detected unhealthy status"
    with serving(*flags(tmp_path / "d", free_port(), peer), members, said=alone) as process:
        process.terminate()
        assert process.wait(DEADLINE) == -signal.SIGTERM


def test_a_member_that_stops_for_another_cluster_says_so_and_fails(tmp_path: Path):
    peers = {name: free_port() for name in "ab"}
    founders = ",".join(f"{name}=http://127.0.0.1:{port}" for name, port in peers.items())
    a, b = ([f"--name={name}", *flags(tmp_path / name, free_port(), peers[name])] for name in "ab")
    with serving(*a):
        pass
    with serving(*a, f"--founders={founders}") as process, serving(*b):
        said = process.communicate(timeout=DEADLINE)[1]
    assert process.returncode == 1
    assert "the founder b runs another cluster" in said.splitlines()[-1]


def test_a_busy_port_is_one_line_and_status_1(tmp_path: Path):
    with socket.socket() as taken:
        taken.bind(("127.0.0.1", 0))
        taken.listen()
        port = taken.getsockname()[1]
        status, line = refused(*flags(tmp_path / "d", port, free_port()))
    assert status == 1
    assert f"listen tcp 127.0.0.1:{port}: bind: address already in use" in line


def test_a_data_directory_in_use_is_refused(tmp_path: Path):
    with serving(*flags(tmp_path / "d", free_port(), free_port())):
        status, line = refused(*flags(tmp_path / "d", free_port(), free_port()))
    assert status == 1
    assert "holds the file lock" in line


def test_a_data_directory_that_cannot_be_made_is_refused():
    status, line = refused(*flags(Path("/proc/d"), free_port(), free_port()))
    assert status == 1
    assert "cannot access data directory: /proc/d: no such file or directory" in line


def test_a_log_that_cannot_be_read_is_refused(tmp_path: Path):
    """As that of another user, which root could read."""
    log = tmp_path / ("x" * 300)
    status, line = refused(*flags(tmp_path / "d", free_port(), free_port()), f"--wal-dir={log}")
    assert status == 1
    assert f"cannot access data directory: {log}: file name too long" in line


def test_a_database_of_etcd_itself_is_refused(tmp_path: Path):
    snap = tmp_path / "d" / "member" / "snap"
    snap.mkdir(parents=True)
    (snap / "db").write_bytes(b"bbolt")
    status, line = refused(*flags(tmp_path / "d", free_port(), free_port()))
    assert status == 1
    assert "is a database of etcd itself" in line


@pytest.mark.parametrize(
    ("option", "words"),
    [
        ("nonsense", 'auth: invalid auth options: unknown token type "nonsense" (simple or jwt)'),
        ("jwt,sign-method=RS256", "auth: missing key data"),
        ("jwt,sign-method=RS257,priv-key=/dev/null", "auth: invalid auth signature method"),
    ],
)
def test_tokens_that_cannot_be_made_are_refused(tmp_path: Path, option: str, words: str):
    given = flags(tmp_path / "d", free_port(), free_port())
    status, line = refused(*given, f"--auth-token={option}")
    assert status == 1
    assert json.loads(line)["error"] == words


def test_an_unreadable_certificate_is_refused(tmp_path: Path):
    port = free_port()
    given = [
        flag.replace("http:", "https:", 1) for flag in flags(tmp_path / "d", port, free_port())
    ]
    given = [flag.replace("https", "http", 1) if "peer" in flag else flag for flag in given]
    status, line = refused(*given, "--cert-file=/no/cert.pem", "--key-file=/no/key.pem")
    assert status == 1
    assert "open /no/cert.pem: no such file or directory" in line


def test_a_corrupt_log_is_refused_with_file_and_offset_or_repaired(tmp_path: Path):
    given = flags(tmp_path / "d", free_port(), free_port())
    with serving(*given) as process:
        process.terminate()
        process.wait(DEADLINE)
    [segment] = (tmp_path / "d" / "member" / "wal").glob("*.wal")
    data = bytearray(segment.read_bytes())
    data[100] ^= 1
    segment.write_bytes(data)
    status, line = refused(*given, "--auto-repair=false")
    assert status == 1
    assert segment.name in line
    assert "offset" in line
    with serving(*given):  # the database has the damaged entry
        assert segment.read_bytes() == data


def test_a_configuration_file_is_enough_to_start(tmp_path: Path):
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    (tmp_path / "etcd.yml").write_text(
        f"name: infra0\ndata-dir: {tmp_path}/d\ninitial-cluster: infra0={peer}\n"
        f"listen-client-urls: {client}\nadvertise-client-urls: {client}\n"
        f"listen-peer-urls: {peer}\ninitial-advertise-peer-urls: {peer}\n"
    )
    with serving(f"--config-file={tmp_path}/etcd.yml", "--data-dir=/no/such") as process:
        process.terminate()
        assert process.wait(DEADLINE) == -signal.SIGTERM
    assert (tmp_path / "d" / "member" / "wal").is_dir()


@pytest.mark.parametrize(
    ("flag", "words"),
    [
        ("--initial-cluster=", 'couldn\'t find local name \\"default\\" in the initial cluster'),
        ("--initial-cluster=a=http://h:1", 'couldn\'t find local name \\"default\\"'),
        (
            "--initial-cluster=default=http://h:1",
            "--initial-cluster has default=http://h:1 but missing from "
            "--initial-advertise-peer-urls=http://127.0.0.1:",
        ),
    ],
)
def test_a_new_member_must_be_in_its_cluster(tmp_path: Path, flag: str, words: str):
    status, line = refused(*flags(tmp_path / "d", free_port(), free_port()), flag)
    assert status == 1
    assert words in line
    assert not (tmp_path / "d").exists()


def test_bootstrap_flags_are_ignored_once_there_is_data(tmp_path: Path):
    given = flags(tmp_path / "d", free_port(), free_port())
    with serving(*given) as process:
        process.terminate()
        process.wait(DEADLINE)
    with serving(*given, "--initial-cluster=a=http://h:1", "--initial-cluster-token=other"):
        pass


def test_unknown_flags_exit_with_status_2(capfd: pytest.CaptureFixture[str]):
    assert main(("serve", "--bogus")) == 2
    assert capfd.readouterr().err.startswith("flag provided but not defined: -bogus\nUsage:")


def test_systemd_is_notified(tmp_path: Path, monkeypatch: pytest.MonkeyPatch):
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listening:
        listening.bind(str(tmp_path / "notify"))
        listening.settimeout(DEADLINE)
        monkeypatch.setenv("NOTIFY_SOCKET", str(tmp_path / "notify"))
        with serving(*flags(tmp_path / "d", free_port(), free_port())) as process:
            assert listening.recv(100) == b"READY=1"
            process.terminate()
            assert listening.recv(100) == b"STOPPING=1"


def test_http_with_urls_of_its_own_is_served_there_alone(tmp_path: Path):
    client, pages, metrics = free_port(), free_port(), free_port()
    with serving(
        *flags(tmp_path / "d", client, free_port()),
        f"--listen-client-http-urls=http://127.0.0.1:{pages}",
        f"--listen-metrics-urls=http://127.0.0.1:{metrics}",
    ):
        assert page(pages, "/health") == (200, b'{"health":"true","reason":""}')
        assert page(client, "/health")[0] == 404
        assert page(metrics, "/readyz") == (200, b"ok\n")
        assert b"etcd_server_has_leader 1" in page(metrics, "/metrics")[1]


def test_probes_are_answered_while_there_is_no_leader(tmp_path: Path):
    """Else they would have the member killed that the others wait for."""
    peer, metrics = free_port(), free_port()
    with serving(
        *flags(tmp_path / "d", free_port(), peer),
        f"--initial-cluster=default=http://127.0.0.1:{peer},other=http://127.0.0.1:1",
        f"--listen-metrics-urls=http://127.0.0.1:{metrics}",
        said="serving peer traffic",
    ):
        assert page(metrics, "/livez") == (200, b"ok\n")
        assert page(metrics, "/health?serializable=true")[0] == 200
        assert page(metrics, "/health") == (503, b'{"health":"false","reason":"RAFT NO LEADER"}\n')
        assert b"[-]linearizable_read failed" in page(metrics, "/readyz")[1]
        assert b"etcd_server_has_leader 0" in page(metrics, "/metrics")[1]


def test_one_port_may_be_served_with_and_without_tls(tmp_path: Path):
    port = free_port()
    urls = f"http://127.0.0.1:{port},https://127.0.0.1:{port}"
    given = [
        f"--listen-client-urls={urls}" if flag.startswith("--listen-client-urls") else flag
        for flag in flags(tmp_path / "d", port, free_port())
    ]
    unchecked = ssl.create_default_context()
    unchecked.check_hostname, unchecked.verify_mode = False, ssl.CERT_NONE
    with serving(*given, "--auto-tls"):
        for connection in (
            http.client.HTTPConnection("127.0.0.1", port, timeout=DEADLINE),
            http.client.HTTPSConnection("127.0.0.1", port, timeout=DEADLINE, context=unchecked),
        ):
            connection.request("GET", "/health")
            assert json.loads(connection.getresponse().read())["health"] == "true"
            connection.close()
