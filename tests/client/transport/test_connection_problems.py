"""An error says in a field how its connection has failed, and all advice follows that field."""

import pickle
import socket
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import replace
from pathlib import Path
from typing import NamedTuple

import pytest
import trio

from tests.free_port import free_port
from tests.wire.ca_files import DAY, Authority
from trioetcd import TLSSettings, open_client, open_node
from trioetcd.client import Retry
from trioetcd.client.errors import breakdown_of
from trioetcd.compat.torchrun.connection import Connection
from trioetcd.compat.torchrun.settings import Settings
from trioetcd.errors import EtcdError
from trioetcd.wire.http1.proxy import NO_PROXY_VARIABLES, PROXY_VARIABLES
from trioetcd.wire.net import resolver
from trioetcd.wire.net.connection_problems import ConnectionProblem

pytestmark = pytest.mark.slow


class Expected(NamedTuple):
    problem: ConnectionProblem
    hint: str  # how the client's note begins
    torchrun: str  # a part of torchrun's advice
    is_final: bool = False  # torchrun gives up at once


MISTAKES = {
    "no server": Expected(ConnectionProblem.REFUSED, "Nothing listens", "Check --rdzv-endpoint"),
    "no socket": Expected(ConnectionProblem.NO_SOCKET, "There is no such socket", ""),
    "no host": Expected(ConnectionProblem.UNKNOWN_HOST, "The DNS lookup", ""),
    "plain server": Expected(ConnectionProblem.EOF, "The server may not use", "does not use TLS"),
    "plain client": Expected(ConnectionProblem.EOF, "The server may require", "protocol=https"),
    "unknown server CA": Expected(
        ConnectionProblem.UNKNOWN_AUTHORITY, "Pass the server's CA", "CA as ca_cert", True
    ),
    "expired server": Expected(ConnectionProblem.EXPIRED_CERTIFICATE, "", "", True),
    "wrong server name": Expected(ConnectionProblem.INVALID_CERTIFICATE, "", "", True),
    "no client certificate": Expected(
        ConnectionProblem.ALERT_CERTIFICATE_REQUIRED, "The server asks", "Give ssl_cert", True
    ),
    "expired client": Expected(ConnectionProblem.ALERT_EXPIRED_CERTIFICATE, "", "Renew", True),
    "forbidden client": Expected(ConnectionProblem.ALERT_BAD_CERTIFICATE, "", "Check ssl", True),
    "unknown client CA": Expected(ConnectionProblem.ALERT_OTHER_CERTIFICATE, "", "ca_cert", True),
}


class Target(NamedTuple):
    url: str
    tls: TLSSettings | None = None


@asynccontextmanager
async def target_with(mistake: str, directory: Path) -> AsyncIterator[Target]:
    """Run a member, and yield what a client that makes this mistake would use."""
    authority, stranger = Authority(directory), Authority(directory, "stranger")
    expired = {"begins": -2 * DAY, "ends": -DAY}
    server = authority.issue("server", **(expired if mistake == "expired server" else {}))
    issuer = stranger if mistake == "unknown client CA" else authority
    client = issuer.issue("client", **(expired if mistake == "expired client" else {}))
    served = TLSSettings(
        cert_file=server.cert_file,
        key_file=server.key_file,
        trusted_ca_file=authority.ca_file,
        client_cert_auth=True,
        allowed_cn=("another",) if mistake == "forbidden client" else (),
    )
    trusting = TLSSettings(trusted_ca_file=authority.ca_file)
    tls = replace(trusting, client_cert_file=client.cert_file, client_key_file=client.key_file)
    async with open_node(listen=["https://127.0.0.1:0", "http://127.0.0.1:0"], tls=served) as node:
        plain, secure = sorted(node.client_urls)
        yield {
            "no server": Target(f"http://127.0.0.1:{free_port()}"),
            "no socket": Target(f"unix://{directory}/s"),
            "no host": Target("http://certificate.invalid:2379"),  # its words must not matter
            "plain server": Target(plain.replace("http", "https"), tls),
            "plain client": Target(secure.replace("https", "http")),
            "unknown server CA": Target(secure, replace(tls, trusted_ca_file=stranger.ca_file)),
            "wrong server name": Target(secure, replace(tls, server_name="another")),
            "no client certificate": Target(secure, trusting),
        }.get(mistake, Target(secure, tls))


@pytest.fixture(autouse=True)
def without_dns_or_proxy(monkeypatch):
    async def getaddrinfo(host, *arguments):
        if host.endswith(".invalid"):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return await real(host, *arguments)

    real = resolver.getaddrinfo
    monkeypatch.setattr(resolver, "getaddrinfo", getaddrinfo)
    for name in (*PROXY_VARIABLES, *NO_PROXY_VARIABLES):
        monkeypatch.delenv(name, raising=False)


async def errors_at(target: Target) -> list[EtcdError]:
    """The errors of a read, of a write, and of an exchange on a stream."""
    errors = []
    async with open_client(target.url, tls=target.tls, retry=Retry(rounds=1)) as client:
        for call, *arguments in (
            (client.get, "a"),
            (client.put, "a", ""),
            (client.keep_alive_once, 1),
        ):
            with pytest.raises(EtcdError) as caught:
                await call(*arguments)
            errors.append(caught.value)
    return errors


@pytest.mark.parametrize("mistake", MISTAKES)
async def test_a_call_has_the_problem_and_its_hint(mistake: str, tmp_path: Path):
    expected = MISTAKES[mistake]
    async with target_with(mistake, tmp_path) as target:
        errors = await errors_at(target)
    for error in errors:
        assert breakdown_of(error).problem is expected.problem
        notes = getattr(error, "__notes__", [])
        assert [note.startswith(expected.hint) for note in notes] == [True] * bool(expected.hint)
        assert str(pickle.loads(pickle.dumps(error))) == str(error)


@pytest.mark.parametrize("mistake", MISTAKES)
async def test_torchrun_advises_and_gives_up_only_for_certificates(mistake: str, tmp_path: Path):
    def explained(error: EtcdError) -> str:
        def fail(_) -> None:
            raise error

        settings = Settings(
            urls=(target.url,), prefix="p", tls=target.tls, user="", password="", read_timeout=0
        )
        connection = Connection(settings, ConnectionError)
        with connection.client, pytest.raises(ConnectionError) as caught:
            connection.call(fail)
        return str(caught.value).partition(f"{error}.")[2]

    expected = MISTAKES[mistake]
    async with target_with(mistake, tmp_path) as target:
        errors = await errors_at(target)
    for error in errors:
        advice, gave_up, _ = (await trio.to_thread.run_sync(explained, error)).partition(" Gave up")
        assert expected.torchrun in advice
        assert (bool(advice), not gave_up) == (bool(expected.torchrun), expected.is_final)


async def test_the_problem_of_an_http_proxy_is_passed_on(monkeypatch):
    monkeypatch.setenv("HTTPS_PROXY", f"http://127.0.0.1:{free_port()}")
    for error in await errors_at(Target("http://etcd.invalid:2379")):
        assert breakdown_of(error).problem is ConnectionProblem.REFUSED
        assert "HTTPS_PROXY" in str(error)
