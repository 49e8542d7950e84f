"""Advice on the certificates of members, of the client and of the CA."""

import datetime
import shutil
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from tests.cli.tools.doctor.advice.reader import Reader, run_util
from tests.seams import open_node
from tests.wire.certificates import forge
from trioetcd import NodeSettings, TLSSettings
from trioetcd.cli.util.certificates import authority, issue, new_key
from trioetcd.wire.net.memory_network import MemoryNetwork

pytestmark = pytest.mark.slow
URL = "https://m1:2379"
FLAGS = (
    f"--endpoints={URL}",
    "--cacert=certs/ca.pem",
    "--cert=certs/root.pem",
    "--key=certs/root-key.pem",
)


@pytest.fixture(autouse=True)
def in_empty_directory(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)


def create_certificates(
    *, ca_days: int = 900, member_days: int = 90, client_days: int = 90
) -> None:
    """Fill `certs` with certificates that have so many days left, and install the member's."""
    age = 100
    then = datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=age)
    ca = authority("ca", "ecdsa", age + ca_days, then)
    member = issue(
        ca, "m1", ["m1"], server=True, key=new_key("ecdsa"), days=age + member_days, now=then
    )
    client = issue(
        ca, "root", [], server=False, key=new_key("ecdsa"), days=age + client_days, now=then
    )
    Path("certs").mkdir()
    for name, pair in {"ca": ca, "m1": member, "root": client}.items():
        Path(f"certs/{name}.pem").write_bytes(pair.certificate)
        Path(f"certs/{name}-key.pem").write_bytes(pair.key)
    install("certs/ca.pem", "certs/m1.pem", "certs/m1-key.pem")


def install(*files: str) -> None:
    """Copy files to the member's machine."""
    Path("etc").mkdir(exist_ok=True)
    for file in files:
        Path(shutil.copy(file, "etc/incoming")).replace(f"etc/{Path(file).name}")


def trust(ca_file: str) -> None:
    with Path("certs/ca.pem").open("ab") as trusted:
        trusted.write(Path(ca_file).read_bytes())


@asynccontextmanager
async def open_member() -> AsyncIterator[Reader]:
    network = MemoryNetwork()
    tls = TLSSettings(
        cert_file="etc/m1.pem",
        key_file="etc/m1-key.pem",
        trusted_ca_file="etc/ca.pem",
        client_cert_auth=True,
    )
    async with open_node(NodeSettings(name="m1"), network=network, listen=[URL], tls=tls):
        reader = Reader(network, *FLAGS)
        reader.ignored.clear()
        yield reader


async def replace_ca(reader: Reader) -> None:
    """The manual's three steps, after each of which the member has to serve."""
    for line in ("init", "client root", "node m1 --hosts m1"):
        assert run_util("certs", *line.split(), "--dir=new") == 0
    trust("new/ca.pem")
    install("certs/ca.pem")
    await reader.ctl("put step 1")
    install("new/m1.pem", "new/m1-key.pem")
    for file in ("new/root.pem", "new/root-key.pem"):
        shutil.copy(file, "certs")
    await reader.ctl("put step 2")
    install("new/ca.pem")
    shutil.move("certs", "old")
    shutil.move("new", "certs")
    await reader.ctl("put step 3")


async def test_certificates_are_required_and_then_given(autojump_clock):
    network, url = MemoryNetwork(), "http://m1:2379"
    async with open_node(network=network, listen=[url]):
        reader = Reader(network, f"--endpoints={url}")
        reader.ignored.clear()
        await reader.expect(
            "any client that reaches http://m1:2379 has full access",
            advice=["require certificates with --client-cert-auth"],
        )
    create_certificates()
    async with open_member() as reader:
        reader.flags = FLAGS[:1]
        await reader.expect(
            "cannot be reached over TLS", advice=["check --cacert, --cert and --key"]
        )
        reader.flags = FLAGS
        await reader.expect_no_finding()


async def test_a_members_certificate_is_renewed_in_time(autojump_clock):
    create_certificates(member_days=5)
    async with open_member() as reader:
        await reader.expect("the certificate of m1 expires in", advice=["if trioetcd created it"])
        assert reader.run_advised_util("certs renew") == 0
        install("certs/m1.pem", "certs/m1-key.pem")
        await reader.expect_no_finding()


async def test_a_members_certificate_is_renewed_too_late(autojump_clock):
    create_certificates(member_days=-5)
    async with open_member() as reader:
        await reader.expect(
            "has an expired certificate",
            advice=[
                "renew it on the machine that has",
                "# then copy the certificate",
                "this machine's clock",
            ],
        )
        assert reader.run_advised_util("certs renew", NAME="m1") == 0
        install("certs/m1.pem", "certs/m1-key.pem")
        await reader.expect_no_finding()


@pytest.mark.parametrize("days", [5, -5])
async def test_the_clients_certificate_is_renewed_where_the_key_of_the_ca_is(autojump_clock, days):
    create_certificates(client_days=days)
    findings = ["the certificate of this client", *["cannot be reached over TLS"] * (days < 0)]
    async with open_member() as reader:
        shutil.move("certs/ca-key.pem", "elsewhere")
        await reader.expect(*findings, advice=["renew it with the tool that created it"])
        shutil.move("elsewhere", "certs/ca-key.pem")
        await reader.expect(*findings)
        assert reader.run_advised_util("certs renew") == 0
        await reader.expect_no_finding()


async def test_a_ca_that_expires_is_replaced(autojump_clock):
    create_certificates(ca_days=5, member_days=5, client_days=5)
    async with open_member() as reader:
        await reader.expect(
            "the CA in certs/ca.pem expires",
            "m1 expires",
            "this client expires",
            advice=["create a new CA in time"],
        )
        await replace_ca(reader)
        await reader.expect_no_finding()


async def test_a_deprecated_ca_is_replaced(autojump_clock):
    create_certificates()
    weak = forge.authority("weak", key="RSA-768")
    trust(forge.write_certificates(Path("weak.pem"), [weak]))
    async with open_member() as reader:
        reader.ignored.add("expires")
        await reader.expect(
            "the CA in certs/ca.pem is deprecated", advice=["replace it; for a new CA"]
        )
        await replace_ca(reader)
        await reader.expect_no_finding()


async def test_a_certificate_that_was_copied_alone_gets_its_key(autojump_clock):
    create_certificates()
    async with open_member() as reader:
        assert run_util("certs", "renew", "m1", "--rekey") == 0
        install("certs/m1.pem")
        await reader.expect(
            "m1 failed to reload its TLS files, and would not start again",
            advice=["do not restart it", "copy a certificate together with its key"],
        )
        install("certs/m1-key.pem")
        await reader.expect_no_finding()
