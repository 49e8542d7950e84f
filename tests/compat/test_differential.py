"""The same programs observe the same with the real python-etcd3 and with `trioetcd.compat.etcd3`.

python-etcd3 is installed from the package index into an environment of its own.
"""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from tests.free_port import free_port
from tests.interop.commands import make_certificates
from tests.interop.processes import Server, running
from tests.interop.secure_server import SecureServer
from tests.prerequisites import missing
from trioetcd import TLSSettings, blocking

pytestmark = pytest.mark.realtime

# It cannot be imported with a later protobuf, and its locks cannot wait with a later tenacity.
PACKAGES = ("etcd3==0.12.0", "protobuf==3.20.3", "tenacity==6.2.0")
PROGRAMS = Path(__file__).with_name("programs.py")
PEER_URL = "http://127.0.0.1:1"  # only advertised: it gives all servers the same ids
KINDS = ("trioetcd", "etcd-3.5.1")
REAL, OURS = "python-etcd3", "trioetcd"


@pytest.fixture(scope="module")
def environment(tmp_path_factory: pytest.TempPathFactory) -> Path:
    home = tmp_path_factory.mktemp("python-etcd3")
    uv = [sys.executable, "-m", "uv", "-q"]
    subprocess.run([*uv, "venv", "--python", sys.executable, home], check=True, cwd=home)
    install = [*uv, "pip", "install", "--python", home, *PACKAGES]
    done = subprocess.run(install, capture_output=True, text=True, cwd=home)
    if done.returncode:
        missing(f"python-etcd3 from the package index: {done.stderr}")
    return home


@pytest.fixture
def run(environment: Path):
    def run(library: str, server: Server, *arguments: object) -> list[str]:
        python = environment / "bin" / "python" if library == REAL else sys.executable
        command = [python, PROGRAMS, library, server.client_port, *arguments]
        done = subprocess.run(list(map(str, command)), capture_output=True, text=True, timeout=200)
        assert done.returncode == 0, f"{library}: {done.stdout[-1000:]}\n{done.stderr}"
        return done.stdout.splitlines()

    return run


@pytest.mark.parametrize("kind", KINDS)
def test_programs_observe_the_same(kind, run, tmp_path):
    printed = {}
    for library in (REAL, OURS):
        with running(kind, tmp_path / library, peer_url=PEER_URL) as server:
            printed[library] = run(library, server, "everything", free_port())
    assert len(printed[REAL]) > 300
    assert printed[OURS] == printed[REAL]


@pytest.mark.parametrize("kind", KINDS)
def test_programs_with_certificates_and_passwords_observe_the_same(kind, run, tmp_path):
    make_certificates(tmp_path)
    server = SecureServer(kind, tmp_path / "server", tmp_path)
    tls = TLSSettings(
        cert_file=f"{tmp_path}/etcd.pem",
        key_file=f"{tmp_path}/etcd-key.pem",
        trusted_ca_file=f"{tmp_path}/ca.pem",
    )
    try:
        server.start()
        with blocking.open_client(server.address, tls=tls) as client:
            client.put("open", "1")
            for name in ("root", "reader"):
                client.auth.add_user(name, "secret")
                client.auth.add_role(name)
                client.auth.grant_role(name, name)
            client.auth.grant("reader", "open", access="read")
            client.auth.enable()
        real = run(REAL, server, "secure", tmp_path)
        assert "b'1'" in real
        assert run(OURS, server, "secure", tmp_path) == real
    finally:
        server.kill()


@pytest.mark.parametrize("kind", KINDS)
def test_old_and_new_processes_exclude_each_other(kind, run, tmp_path):
    libraries, rounds = (REAL, OURS) * 2, 15
    with running(kind, tmp_path) as server, ThreadPoolExecutor(len(libraries)) as pool:
        list(pool.map(lambda one: run(one, server, "count", len(libraries), rounds), libraries))
        with blocking.open_client(server.address) as client:
            assert client.text("counter") == str(len(libraries) * rounds)


def test_both_libraries_work_in_one_process_with_the_pure_python_protobuf(environment, tmp_path):
    [packages] = environment.glob("lib/*/site-packages")
    for name in ("etcd3", "tenacity", "six.py"):  # protobuf and grpcio are those of this Python
        (tmp_path / name).symlink_to(packages / name)
    with running("trioetcd", tmp_path / "server") as server:
        program = f"""
import etcd3 as old
from trioetcd.compat import etcd3 as new
old.client("127.0.0.1", {server.client_port}).put("a", "1")
print(old is new, new.client("127.0.0.1", {server.client_port}).get("a")[0])
"""

        def run(implementation: str) -> subprocess.CompletedProcess[str]:
            variables = {**os.environ, "PROTOCOL_BUFFERS_PYTHON_IMPLEMENTATION": implementation}
            command = [sys.executable, "-c", program]
            return subprocess.run(
                command, cwd=tmp_path, env=variables, capture_output=True, text=True
            )

        assert "Descriptors cannot be created directly" in run("upb").stderr
        assert run("python").stdout == "False b'1'\n"
