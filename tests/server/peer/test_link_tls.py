"""Links over real sockets with TLS and certificates on both sides."""

import os
import socket
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from tests.server.peer.members import Member, append, indexes, snapshot
from tests.wire.ca_files import Authority
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings

PATIENCE = 10.0  # seconds, real ones


def settings(authority: Authority, name: str) -> TLSSettings:
    pair = authority.issue(name, common_name=name)
    return TLSSettings(
        cert_file=pair.cert_file,
        key_file=pair.key_file,
        trusted_ca_file=authority.ca_file,
        client_cert_auth=True,
    )


def member(own: int, tls: TLSSettings) -> Member:
    return Member(
        own,
        RealNetwork(),
        client_tls=ClientTLS(tls, NullLog()),
        server_tls=ServerTLS(tls, NullLog()),
    )


async def begin(nursery: trio.Nursery, one: Member, two: Member) -> None:
    """Let `two` serve, and `one` try to reach it."""
    address = await nursery.start(two.serve, Address("127.0.0.1", 0, secure=True))
    await nursery.start(one.run_links)
    one.links.follow({2: [f"https://{address}"]})


@pytest.mark.slow
async def test_members_with_certificates_of_one_authority_reach_each_other(tmp_path: Path):
    authority = Authority(tmp_path)
    one, two = (member(own, settings(authority, f"m{own}")) for own in (1, 2))
    with trio.fail_after(PATIENCE):
        async with trio.open_nursery() as nursery:
            await begin(nursery, one, two)
            await one.reached(2)
            sent = [append(number, bytes(100_000)) for number in range(100)]
            one.links.send(sent)
            one.links.send([snapshot()])
            await two.raft.until(lambda: len(two.raft.messages) > len(sent))
            await one.raft.until(lambda: one.raft.snapshots == [(2, True)])
            assert indexes(m for m in two.raft.messages if m.entries) == indexes(sent)
            nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_url_without_a_host_is_this_machine(tmp_path: Path):
    authority = Authority(tmp_path)
    one, two = (member(own, settings(authority, f"m{own}")) for own in (1, 2))
    with trio.fail_after(PATIENCE):
        async with trio.open_nursery() as nursery:
            address = await nursery.start(two.serve, Address("127.0.0.1", 0, secure=True))
            await nursery.start(one.run_links)
            one.links.follow({2: [f"https://:{address.port}"]})
            await one.reached(2)
            nursery.cancel_scope.cancel()


@pytest.mark.slow
async def test_a_certificate_of_another_authority_is_rejected(tmp_path: Path):
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    ours.mkdir()
    theirs.mkdir()
    authority = Authority(ours)
    foreign = settings(Authority(theirs), "m1")
    one = member(1, replace(foreign, trusted_ca_file=authority.ca_file))
    two = member(2, settings(authority, "m2"))
    await refused(one, two)


async def test_a_name_that_is_not_allowed_is_rejected(tmp_path: Path):
    authority = Authority(tmp_path)
    one = member(1, settings(authority, "m1"))
    two = member(2, replace(settings(authority, "m2"), allowed_cn=("m3",)))
    await refused(one, two)


@pytest.mark.parametrize("restriction", ["allowed_cn", "allowed_hostname", "crl_file"])
async def test_a_member_applies_its_restrictions_when_it_dials(tmp_path: Path, restriction: str):
    authority = Authority(tmp_path)
    pair, crl_file = authority.issue("m2"), str(tmp_path / "crl")
    authority.revoke(crl_file, pair)
    own = settings(authority, "m1")
    value = crl_file if restriction == "crl_file" else ("m3",)
    one = member(1, replace(own, **{restriction: value}))
    two = member(2, replace(own, cert_file=pair.cert_file, key_file=pair.key_file))
    await refused(one, two)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("hosts", "why"),
    [
        ((), ""),
        (("127.0.0.1",), ""),
        (("10.9.9.9", "127.0.0.1"), ""),
        (
            ("10.9.9.9", "10.9.9.8"),
            "x509: certificate is valid for 10.9.9.9, 10.9.9.8, not",
        ),
        (("m1.test",), ""),
        (("*.rack.test",), ""),
        (("10.9.9.9", "m1.test"), ""),
        (("m1.test\0.other.test",), 'DNSNames ["m1.test\\x00.other.test"]'),
        (("127.1", "2130706433", "0x7f000001", "127.0.0.1 a", "a" * 64), "does not match"),
        (
            ("m9.test", "*.attic.test"),
            'match any of DNSNames ["m9.test" "*.attic.test"]',
        ),
    ],
)
async def test_a_members_certificate_must_match_its_source_address(
    tmp_path: Path, monkeypatch, hosts: tuple[str, ...], why: str
):
    """127.0.0.1 is called host.rack.test, and m1.test is there."""
    monkeypatch.setattr(socket, "gethostbyaddr", lambda address: ("host.rack.test", [], [address]))
    trio.socket.set_custom_hostname_resolver(Names({"m1.test": "127.0.0.1", "m9.test": "10.9.9.9"}))
    authority = Authority(tmp_path)
    pair = authority.issue("m1", hosts=hosts)
    tls = settings(authority, "m2")
    one = member(1, replace(tls, cert_file=pair.cert_file, key_file=pair.key_file))
    two = member(2, replace(tls, checks_addresses=True))
    if why:
        await refused(one, two)
        assert why in str(two.log.errors_of("rejected connection on peer endpoint")[0])
        return
    with trio.fail_after(PATIENCE):
        async with trio.open_nursery() as nursery:
            await begin(nursery, one, two)
            await one.reached(2)
            nursery.cancel_scope.cancel()


class Names(trio.abc.HostnameResolver):
    """A small DNS."""

    def __init__(self, addresses: dict[str, str]) -> None:
        self._addresses = addresses

    async def getaddrinfo(self, host: Any, port: Any, *_: int) -> list[Any]:
        name = os.fsdecode(host).partition("\0")[0]  # like the C library
        address = self._addresses.get(name)
        with suppress(OSError):
            address = socket.inet_ntoa(socket.inet_aton(name))
        if address is None:
            raise socket.gaierror(socket.EAI_NONAME, "no such name")
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (address, 0))]

    async def getnameinfo(self, sockaddr: Any, flags: int) -> tuple[str, str]:
        raise NotImplementedError


async def refused(one: Member, two: Member) -> None:
    with trio.fail_after(PATIENCE):
        async with trio.open_nursery() as nursery:
            await begin(nursery, one, two)
            await one.until(lambda: bool(one.log.errors_of("lost stream to peer")))
            await two.until(lambda: bool(two.log.errors_of("rejected connection on peer endpoint")))
            assert not one.is_connected(2)
            assert two.raft.messages == []
            nursery.cancel_scope.cancel()
