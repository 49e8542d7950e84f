"""Links to a member that cannot be dialed: tunnels, their TLS checks, and the failing step."""

from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.server.peer.members import Member, Scene, append, indexes, scene, snapshot, url_of
from tests.wire.ca_files import Authority
from trioetcd.actors.raft.types import HEALING
from trioetcd.server.peer.dialing.connector import failure_of_call
from trioetcd.server.peer.dialing.tunnels import TunnelEnd, TunnelListeners
from trioetcd.server.peer.protocol import IDENTIFY, greeting
from trioetcd.wire.errors import EtcdError, Status
from trioetcd.wire.grpc.client.errors import NotGRPC, TimedOut, UnansweredNotGRPC, Unavailable
from trioetcd.wire.grpc.client.failures import from_status
from trioetcd.wire.net.memory_network import MemoryNetwork
from trioetcd.wire.net.network import Address, DialStep, LookupFailed
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings

FAULTS = {
    "unknown name": DialStep.LOOKUP,
    "silent DNS": DialStep.LOOKUP,
    "refused": DialStep.CONNECTION,
    "dropped": DialStep.CONNECTION,
    "silent port": DialStep.RESPONSE,
    "other member": DialStep.ADMISSION,
}


class FaultyNetwork(MemoryNetwork):
    """Connections to member 2 fail in one of the ways of FAULTS, while `fault` is set."""

    def __init__(self, fault: str) -> None:
        super().__init__()
        self.fault = fault

    async def look_up(self, address: Address) -> None:
        if (address.host, self.fault) == ("m2", "unknown name"):
            raise LookupFailed(None, "lookup m2: no such host")
        if (address.host, self.fault) == ("m2", "silent DNS"):
            await trio.sleep_forever()

    async def connect(self, address: Address):
        match self.fault if address.host == "m2" else "":
            case "dropped":
                await trio.sleep_forever()
            case "refused":
                address = Address("nowhere", 1)
            case "other member":
                address = Address("m1", 2380)
            case "silent port":
                address = (await self.listen(Address("silent")))[0].address
        return await super().connect(address)


async def linked(play: Scene) -> tuple[Member, Member]:
    one, two = await play.add(1), await play.add(2)
    one.links.follow({2: [url_of(2)]})
    two.links.follow({1: [url_of(1)]})
    await one.reached(2)
    return one, two


@pytest.mark.slow
@pytest.mark.parametrize("fault", FAULTS)
async def test_tunnels_carry_everything_until_the_peer_url_works(fault: str, autojump_clock):
    async with scene(network := FaultyNetwork(fault)) as play:
        one, two = await linked(play)
        link = one.links.link(2)
        assert trio.current_time() < 4
        one.links.send([append(1, bytes(3 << 20)), snapshot()])
        assert await one.links.call(2, IDENTIFY, b"", 1) == greeting(two.filter.process)
        await trio.sleep(10)
        assert indexes(each for each in two.raft.messages if each.entries) == [1]
        assert one.raft.snapshots == [(2, True)]
        assert (link.reachability.failing_step, link.traffic.disconnections) == (FAULTS[fault], 0)
        network.fault = ""
        await trio.sleep(5)
        assert one.is_connected(2)
        assert (link.connector.tunneled, link.reachability.failing_step) == (set(), None)


@pytest.mark.slow
@pytest.mark.parametrize("etcd_release", ["", "3.6.0"])
@pytest.mark.parametrize("fault", FAULTS)
async def test_the_log_names_the_peer_and_the_failing_step(
    fault: str, etcd_release: str, autojump_clock
):
    async with scene(FaultyNetwork(fault)) as play:
        one = await play.add(1)
        one.links.note_kind(2, etcd_release=etcd_release)
        one.links.follow({2: [url_of(2)]})
        await trio.sleep(15)
        fields = next(fields for _, text, fields in one.log.lines if text.startswith("prober"))
        assert (fields["step"], fields["urls"]) == (FAULTS[fault], [url_of(2)])


async def test_a_member_that_returns_at_another_address_is_reached_within_a_second(autojump_clock):
    async with scene(FaultyNetwork("dropped")) as play:
        one = await play.add(1)
        one.links.follow({2: [url_of(2)]})
        await trio.sleep(3.5)
        (await play.add(2)).links.follow({1: [url_of(1)]})
        await trio.sleep(1)
        assert one.is_connected(2)


@pytest.mark.slow
async def test_healing_uses_no_tunnel(autojump_clock):
    async with scene(FaultyNetwork("refused")) as play:
        one, two = await linked(play)
        with pytest.raises(EtcdError, match="connection refused"):
            await one.links.call(2, IDENTIFY, b"", may_tunnel=False)
        assert not await one.links.link(2).transfer(replace(snapshot(), context=HEALING))
        assert two.raft.messages == []


def tls_of(authority: Authority, host: str, **of_server) -> dict[str, object]:
    pair = authority.issue(host, common_name=host, hosts=(host,))
    settings = TLSSettings(
        cert_file=pair.cert_file,
        key_file=pair.key_file,
        trusted_ca_file=authority.ca_file,
        client_cert_auth=True,
    )
    server = ServerTLS(replace(settings, **of_server), NullLog())
    return {"client_tls": ClientTLS(settings, NullLog()), "server_tls": server}


@pytest.mark.slow
@pytest.mark.parametrize("named", ["10.0.0.2", "10.0.0.9"])
async def test_with_two_wrong_urls_a_certificate_may_name_the_callers_address(
    tmp_path: Path, named: str, autojump_clock
):
    authority = Authority(tmp_path)
    async with scene(network := FaultyNetwork("refused")) as play:
        one = await play.add(1, **tls_of(authority, "m1"))
        play.network = network.host("10.0.0.2:40000")
        two = await play.add(2, **tls_of(authority, named))
        one.links.follow({2: ["https://m2:2380"]})
        two.links.follow({1: ["https://m1:2380"]})
        await trio.sleep(3)
        assert two.is_connected(1)
        assert one.is_connected(2) == (named == "10.0.0.2")


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["refused", ""])
@pytest.mark.parametrize("flaw", ["", "host name", "caller's name", "no TLS"])
async def test_a_tunnel_has_the_tls_checks_of_a_dialed_connection(
    tmp_path: Path, flaw, fault, autojump_clock
):
    tls = partial(tls_of, Authority(tmp_path))
    async with scene(FaultyNetwork(fault)) as play:
        one = await play.add(1, **tls("m1"))
        allowed = ("m9" if flaw == "caller's name" else "m1",)
        two = await play.add(2, **tls("m9" if flaw == "host name" else "m2", allowed_cn=allowed))
        one.links.follow({2: [url_of(2) if flaw == "no TLS" else "https://m2:2380"]})
        two.links.follow({1: ["https://m1:2380"]})
        await trio.sleep(2)
        assert two.is_connected(1)
        assert one.is_connected(2) == (flaw in ("", "no TLS"))  # the tunnel then uses TLS anyway
        if "name" in flaw and not fault:
            assert one.links.link(2).reachability.failing_step is DialStep.TLS


@pytest.mark.parametrize(
    ("error", "step"),
    [
        (from_status(Status.UNAVAILABLE, "this member abstains"), DialStep.ADMISSION),
        (from_status(Status.FAILED_PRECONDITION, "another history"), DialStep.ADMISSION),
        (Unavailable("connection reset by peer", maybe_sent=True), DialStep.RESPONSE),
        (TimedOut(maybe_sent=True), DialStep.RESPONSE),
        (NotGRPC(Status.UNIMPLEMENTED, "HTTP status 404"), DialStep.RESPONSE),
        (UnansweredNotGRPC(Status.UNAVAILABLE, "HTTP status 502"), DialStep.RESPONSE),
    ],
)
def test_a_call_counts_as_rejected_only_if_a_member_has_sent_the_error(error, step):
    assert failure_of_call(error).step is step


@pytest.mark.parametrize("schemes", [["http"], ["https"], ["http", "https"]])
def test_plain_tunnels_are_accepted_only_while_one_member_is_listed_without_tls(schemes):
    """A plain tunnel would bypass the certificate checks of a member that has only TLS."""
    listeners = TunnelListeners(lambda: [f"{scheme}://a:2380" for scheme in schemes])
    assert listeners.accepts(b"http", is_secure=True) == ("http" in schemes)
    assert listeners.accepts(b"http", is_secure=False)
    assert listeners.accepts(b"https", is_secure=True)
    assert not listeners.accepts(b"ftp", is_secure=False)


@pytest.mark.parametrize(
    ("advertised", "is_secure", "others"),
    [
        ("https://old:1", True, []),
        ("https://new:1", True, ["https://new:1"]),
        ("http://localhost:2380", True, ["https://localhost:2380"]),
        ("https://old:1", False, ["http://old:1"]),
        ("unix://socket", True, []),
        ("no URL", True, []),
    ],
)
def test_only_an_offer_without_tls_leads_to_a_tunnel_without_tls(advertised, is_secure, others):
    listed = "https://old:1"
    assert TunnelEnd((advertised,), is_secure).urls_for(listed) == [listed, *others]
