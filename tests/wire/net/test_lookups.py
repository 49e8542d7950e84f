"""Lookups while DNS is slow."""

import socket

import pytest
import trio

from trioetcd.wire.net.lookups import KEEP_SECONDS, SLOW_SECONDS, SharedLookups
from trioetcd.wire.net.network import Address, LookupFailed, NetworkError, RealNetwork, look_up
from trioetcd.wire.tls.factory import _is_in_dns


class Resolver(trio.abc.HostnameResolver):
    """Knows the name `host.test`, and responds after `seconds`."""

    def __init__(self, seconds: float, *addresses: str) -> None:
        self.seconds, self.addresses, self.queries = seconds, addresses, 0

    async def resolve(self, name: str) -> tuple[str, ...]:
        self.queries += 1
        await trio.sleep(self.seconds)
        if name != "host.test" or not self.addresses:
            raise socket.gaierror(socket.EAI_NONAME, "no such name")
        return self.addresses

    async def getaddrinfo(self, host, port, *_):
        found = await self.resolve(host.decode())
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", (one, 0)) for one in found]

    async def getnameinfo(self, sockaddr, flags):
        raise NotImplementedError


async def test_a_lookup_continues_for_the_next_attempt(autojump_clock):
    resolver = Resolver(5, "127.0.0.1")
    trio.socket.set_custom_hostname_resolver(resolver)
    with pytest.raises(LookupFailed, match=r"lookup host\.test: i/o timeout"):
        await look_up(RealNetwork(), Address("host.test"), 3)
    await look_up(RealNetwork(), Address("host.test"), 3)
    assert await RealNetwork().look_up(Address("host.test")) == ["127.0.0.1"]
    assert (trio.current_time(), resolver.queries) == (5, 1)


async def test_fast_dns_gives_its_current_answer(autojump_clock):
    resolver = Resolver(0.01)
    lookups = SharedLookups(resolver.resolve)
    with pytest.raises(socket.gaierror):
        await lookups.get("host.test")
    for address in ("old", "new"):
        await trio.sleep(0.1)
        resolver.addresses = (address,)
        assert await lookups.get("host.test") == (address,)


async def test_a_recent_result_stands_in_for_a_slow_lookup(autojump_clock):
    resolver = Resolver(5, "old")
    lookups = SharedLookups(resolver.resolve)
    await lookups.get("host.test")
    await trio.sleep(1)
    resolver.addresses = ("new",)
    assert await lookups.get("host.test") == await lookups.get("host.test") == ("old",)
    assert trio.current_time() == pytest.approx(6 + SLOW_SECONDS)
    await trio.sleep(5)
    assert await lookups.get("host.test") == ("new",)
    await trio.sleep(KEEP_SECONDS + 6)
    resolver.addresses = ("newest",)
    assert await lookups.get("host.test") == ("newest",)


async def test_a_certificates_names_are_looked_up_together_and_across_attempts(
    autojump_clock, monkeypatch
):
    monkeypatch.setattr(socket, "gethostbyaddr", lambda address: ("other.test", [], [address]))
    trio.socket.set_custom_hostname_resolver(Resolver(5, "127.0.0.1"))
    names = ["a.test", "b.test", "host.test"]
    with trio.move_on_after(3):
        await _is_in_dns("127.0.0.1", names)
    assert await _is_in_dns("127.0.0.1", names)
    assert trio.current_time() == 5
    assert not await _is_in_dns("127.0.0.2", names)


async def test_every_address_of_a_name_is_tried():
    trio.socket.set_custom_hostname_resolver(Resolver(0, "127.0.0.2", "127.0.0.1"))
    (listener,) = await RealNetwork().listen(Address("127.0.0.1"))
    address = Address("host.test", listener.socket.getsockname()[1])
    async with listener, await RealNetwork().connect(address) as stream:
        assert stream.socket.getpeername()[0] == "127.0.0.1"
    with pytest.raises(NetworkError, match="connection refused"):
        await RealNetwork().connect(address)


async def test_the_system_gets_international_names_in_idna_2008(monkeypatch):
    def getaddrinfo(host, *_):
        assert host == b"xn--strae-oqa.test"
        return [(socket.AF_INET, socket.SOCK_STREAM, 6, "", ("127.0.0.1", 0))]

    monkeypatch.setattr(socket, "getaddrinfo", getaddrinfo)
    assert await RealNetwork().look_up(Address("Straße.test")) == ["127.0.0.1"]
    with pytest.raises(LookupFailed, match="no such host"):
        await RealNetwork().look_up(Address("ß..test"))
