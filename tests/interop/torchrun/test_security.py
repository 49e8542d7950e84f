"""TLS and a user whose role has only the prefix, set up with the guide's commands."""

import re
import subprocess
import sys

import pytest

from tests.architecture.source import ROOT
from tests.interop.secure_server import SecureServer

GUIDE = ROOT / "docs/reference/torchrun.md"


@pytest.fixture(scope="module")
def certificates(tmp_path_factory):
    folder = tmp_path_factory.mktemp("certificates")
    for words in (["init"], ["node", "etcd", "--hosts", "127.0.0.1"]):
        command = [sys.executable, "-m", "trioetcd", "util", "certs", *words, "--dir", folder]
        subprocess.run(command, check=True)
    return folder


@pytest.fixture(params=["trioetcd", "etcd-3.5.1"])
def server(request, tmp_path, certificates):
    server = SecureServer(request.param, tmp_path, certificates)
    try:
        server.start()
        commands = re.findall(r"^trioetcd ctl ([^#\n]*)", GUIDE.read_text(), re.MULTILINE)
        for command in (*commands, "user add root:root", "auth enable"):
            server.etcdctl(*command.replace("user add torch", "user add torch:secret").split())
        yield server
    finally:
        server.kill()


def test_a_restricted_user_works_and_each_mistake_is_named(
    server, create, rendezvous, threads, monkeypatch
):
    monkeypatch.setenv("ETCDCTL_PASSWORD", "secret")
    config = dict(flag.split("=") for flag in server.certificate_flags) | {"user": "torch"}
    handlers = [create(server.address, (2, 2), **config) for _ in range(2)]
    assert list(threads.map(lambda one: one.next_rendezvous().rank, handlers)) == [0, 1]
    assert all(handler.shutdown() for handler in handlers)
    for mistake, message in [
        ({"etcd_prefix": "/other"}, "permission for the prefix /other/"),
        ({"user": "root"}, "password of the user 'root'"),
        ({"cacert": None}, "CA as ca_cert"),
        ({"cert": None, "key": None}, "ssl_cert and ssl_cert_key"),
        ({"cacert": None, "cert": None, "key": None}, "If the cluster uses TLS"),
    ]:
        with pytest.raises(rendezvous.RendezvousConnectionError, match=message):
            create(server.address, read_timeout=4, **config | mistake)
