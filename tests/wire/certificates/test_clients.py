"""Ports of ours with all kinds of certificates: etcdctl and our `ctl` take the same ones."""

from __future__ import annotations

import socket
import subprocess
import sys
from pathlib import Path

import pytest

from tests.interop.etcd_process import program
from tests.interop.processes import clean_environment
from tests.wire.certificates.cases import CASES, Case
from tests.wire.certificates.forge import authority, write_certificates
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.engine import TLSEngine, TLSFailure
from trioetcd.wire.tls.factory import ServerTLS, TLSSettings

PATIENCE = 30.0  # seconds, for a program to connect
FOR_CTL = {  # it takes longer to start; tests/wire/tls/test_go_verification.py has all cases
    "any extended key usage",
    "key usage: keyEncipherment; EC",
    "RSA, 1,024 bits",
    "the authority was renewed; issuer:always",
    "client authentication alone",
    "expired",
}


def first_words(connection: socket.socket, engine: TLSEngine) -> bytes:
    """Of the client, behind the handshake; b"" if it has hung up.  Raises TLSFailure."""
    while not engine.do_handshake():
        connection.sendall(engine.drain())
        engine.feed(connection.recv(65536))
    connection.sendall(engine.drain())
    while (said := engine.read(1)) is None:
        data = connection.recv(65536)
        if not data:
            return b""
        engine.feed(data)
    return said


def is_taken(engine: TLSEngine, trusted: Path, command: list[str]) -> bool:
    """Whether the program says anything to a server that shows the certificate."""
    with socket.create_server(("127.0.0.1", 0)) as listener:
        listener.settimeout(PATIENCE)
        where = f"--endpoints=https://localhost:{listener.getsockname()[1]}"
        words = [*command, where, f"--cacert={trusted}", "get", "a"]
        process = subprocess.Popen(
            words,
            env=clean_environment(),
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
        )
        try:
            connection, _ = listener.accept()
            with connection:
                connection.settimeout(PATIENCE)
                return bool(first_words(connection, engine))
        except TLSFailure as refusal:
            if "remote error" not in str(refusal):
                raise
            return False
        finally:
            process.kill()
            process.wait()


@pytest.mark.parametrize("kind", ["etcdctl 3.4", "etcdctl 3.5", "trioetcd ctl"])
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.title)
def test_all_clients_accept_the_same_certificates(tmp_path: Path, kind: str, case: Case):
    if kind == "trioetcd ctl":
        if case.title not in FOR_CTL:
            pytest.skip("is tested without the program")
        command = [sys.executable, "-m", "trioetcd", "ctl"]
    else:
        command = [program(kind.removeprefix("etcdctl "), "etcdctl")]
    shown, trusted = case.make()
    write_certificates(
        tmp_path / "trusted.pem",
        [one.certificate for one in (*trusted, authority("another authority"))],
    )
    cert_file, key_file = shown.write(tmp_path, "shown")
    engine = ServerTLS(TLSSettings(cert_file=cert_file, key_file=key_file), NullLog()).engine()
    taken = case.server and not (kind == "etcdctl 3.4" and case.since)
    assert is_taken(engine, tmp_path / "trusted.pem", command) is taken
