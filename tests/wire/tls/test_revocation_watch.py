"""A revoked certificate loses its open connections, in both directions, and no other one does."""

import datetime
from contextlib import asynccontextmanager, nullcontext
from dataclasses import replace
from pathlib import Path
from random import Random
from types import SimpleNamespace

import pytest
import trio

from tests.wire.certificates import forge as f
from trioetcd.server.node.ports import Answers, make_port, running
from trioetcd.server.peer.rafthttp.client import Dialer
from trioetcd.wire.grpc.client.channel import open_channel
from trioetcd.wire.grpc.client.errors import Unavailable
from trioetcd.wire.grpc.server.service import Registry
from trioetcd.wire.http import not_found
from trioetcd.wire.http2.limits import KeepAlive, Limits
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls import endpoint
from trioetcd.wire.tls.errors import SERVER_REVOKED
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings
from trioetcd.wire.tls.revocation_watch import LOOK_SECONDS, RevocationWatch

URL, ECHO = "https://localhost:1", "/test.Test/Echo"
CA = f.authority("ca")
MIDDLE = f.authority("middle", CA)
SERVER, GOOD = f.make("server", CA, f.names()), f.make("good", CA)
BAD = f.make("bad", MIDDLE, serial=-7).with_others(MIDDLE)


async def echo(stream) -> None:
    while (message := await stream.receive()) is not None:
        await stream.send(message)


class Site:
    """A port and its clients.  The port has the list `port.crl`, and the clients `dialer.crl`."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.network = folder, MemoryNetwork()
        self.ca_file = f.write_certificates(folder / "ca.pem", [CA])
        self.revoke("port.crl")
        self.revoke("dialer.crl")
        self.tls = ServerTLS(self.settings(SERVER, "port.crl"), NullLog())

    def revoke(self, file: str, *revoked: f.Issued) -> None:
        (self.folder / "new").write_bytes(f.revocation_list(CA, *revoked))
        (self.folder / "new").replace(self.folder / file)

    def settings(self, own: f.Issued, crl: str = "dialer.crl") -> TLSSettings:
        cert_file, key_file = own.write(self.folder, str(own.serial))
        files = {"trusted_ca_file": self.ca_file, "crl_file": self.folder / crl}
        return TLSSettings(cert_file=cert_file, key_file=key_file, **files)

    @asynccontextmanager
    async def stream(self, own: f.Issued):
        tls = ClientTLS(self.settings(own), NullLog())
        async with (
            open_channel(self.network, parse_url(URL), Random(0), tls=tls) as channel,
            channel.stream(ECHO) as call,
        ):
            assert await is_open(call)
            yield call


async def is_open(call) -> bool:
    await trio.sleep(2 * LOOK_SECONDS)
    try:
        await call.send(b"ping")
        return await call.receive() == b"ping"
    except Unavailable:
        return False


@pytest.fixture
async def site(tmp_path):
    site, registry = Site(tmp_path), Registry()
    registry.stream(ECHO, echo, "bidi_stream")
    answers = Answers(registry, not_found, Limits(), KeepAlive(), trio.current_time, drain=0)
    listeners = await site.network.listen(parse_url(URL))
    async with running([make_port(listeners, answers, site.tls, NullLog())]):
        yield site


@pytest.mark.parametrize("revoked", [BAD, MIDDLE], ids=["own", "intermediate"])
async def test_a_port_closes_all_connections_of_a_revoked_chain_and_no_other(
    autojump_clock, site, revoked
):
    async with site.stream(BAD) as one, site.stream(BAD) as two, site.stream(GOOD) as other:
        site.revoke("port.crl", revoked)
        assert [await is_open(call) for call in (one, two, other)] == [False, False, True]


@pytest.mark.parametrize("damage", [None, b"", b"no list", f.revocation_list(CA, BAD)[:-9]])
@pytest.mark.parametrize("file", ["port.crl", "dialer.crl"])
async def test_a_list_that_cannot_be_read_closes_nothing_until_it_is_replaced(
    autojump_clock, site, file, damage
):
    async with site.stream(BAD) as call:
        if damage is None:
            (site.folder / file).unlink()
        else:
            (site.folder / file).write_bytes(damage)
        assert await is_open(call)
        site.revoke(file, BAD, SERVER)
        assert not await is_open(call)


async def test_an_expired_certificate_stays_connected_unless_it_is_revoked(
    autojump_clock, site, monkeypatch
):
    class Later(datetime.datetime):
        @classmethod
        def now(cls, tz=None):
            return super().now(tz) + 10_000 * f.DAY

    async with site.stream(GOOD) as call:
        monkeypatch.setattr(endpoint, "datetime", SimpleNamespace(datetime=Later, UTC=datetime.UTC))
        assert "expired" in site.tls.refusal_of((GOOD.der,))
        site.revoke("port.crl", BAD)
        assert await is_open(call)
        site.revoke("port.crl", BAD, GOOD)
        assert not await is_open(call)


async def test_a_certificate_whose_ca_is_dropped_stays_connected(autojump_clock, site):
    async with site.stream(GOOD) as call:
        f.write_certificates(Path(site.ca_file), [f.authority("other")])
        site.revoke("port.crl", BAD)
        assert await is_open(call)


async def test_a_channel_closes_its_connection_to_a_revoked_server(autojump_clock, site):
    async with site.stream(GOOD) as call:
        site.revoke("dialer.crl", BAD)
        assert await is_open(call)
        site.revoke("dialer.crl", SERVER)
        with pytest.raises(Unavailable, match=SERVER_REVOKED), trio.fail_after(2 * LOOK_SECONDS):
            await call.receive()


@pytest.mark.parametrize("crl_file", ["dialer.crl", ""])
async def test_a_connection_to_a_revoked_member_of_etcd_breaks(autojump_clock, site, crl_file):
    settings = replace(site.settings(GOOD), crl_file=crl_file and site.folder / crl_file)
    broken = pytest.raises(trio.BrokenResourceError, match=SERVER_REVOKED)
    with broken if crl_file else nullcontext():
        async with Dialer(site.network, ClientTLS(settings, NullLog())).connection(URL):
            site.revoke("dialer.crl", SERVER)
            await trio.sleep(2 * LOOK_SECONDS)


async def test_a_connection_that_opens_after_the_change_is_closed_once(autojump_clock):
    """Its handshake has used the earlier list, and has then waited for DNS."""
    watch, closed = RevocationWatch(lambda: {GOOD.serial}, NullLog()), []
    async with watch.running_for((SERVER.der,), lambda: closed.append("server")):
        await trio.sleep(3 * LOOK_SECONDS)
        with watch.watching((GOOD.der,), lambda: closed.append("ended")):
            pass
        with watch.watching((GOOD.der,), lambda: closed.append("late")):
            await trio.sleep(3 * LOOK_SECONDS)
    assert closed == ["late"]
    assert not watch._open
