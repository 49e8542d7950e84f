"""`trioetcd gateway start`: finds the members, listens, and forwards until a signal.

Source: etcd server/etcdmain/gateway.go, util.go (discoverEndpoints).
"""

from __future__ import annotations

import signal
import sys
from collections.abc import Sequence

import trio

from trioetcd.cli.ctl.endpoints import discover
from trioetcd.cli.ctl.session import endpoint_url
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.gateway.proxy import CONNECT_SECONDS, Proxy, Remote
from trioetcd.cli.log_output import LineLog
from trioetcd.cli.pflag import BadFlags, Flag, HelpAsked, Parsed, parse_flags, usage
from trioetcd.cli.serve.process import notify_systemd
from trioetcd.cli.standard_streams import say
from trioetcd.wire.net.network import (
    WILDCARDS,
    Address,
    BadURL,
    Network,
    NetworkError,
    RealNetwork,
    look_up,
    lookup_addresses,
    parse_url,
)
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.errors import handshake_words
from trioetcd.wire.tls.factory import ClientTLS, TLSError, TLSSettings
from trioetcd.wire.tls.stream import TLSStream

FLAGS = {
    "listen-addr": Flag("127.0.0.1:23790", "address at which clients connect"),
    "endpoints": Flag(("127.0.0.1:2379",), "client addresses of the members, separated by commas"),
    "discovery-srv": Flag("", "domain whose SRV records name the members"),
    "discovery-srv-name": Flag("", "suffix of the service name in those records"),
    "insecure-discovery": Flag(False, "use discovered members without validating certificates"),
    "trusted-ca-file": Flag(
        "", "CA that must have signed the certificates of discovered members, for the domain"
    ),
    "retry-delay": Flag(60.0, "how long to avoid a member after a connection to it has failed"),
}
_LOOPBACK = ["127.0.0.1", "::1", *WILDCARDS]


def gateway(arguments: Sequence[str], program: str) -> int:
    """Run the gateway and return its exit status."""
    text = f"Usage:\n  {program} start [flags]\n\nFlags:\n{usage(FLAGS)}"
    try:
        parsed = parse_flags(FLAGS, arguments)
        if parsed.all_arguments != ["start"]:
            raise BadFlags(f'"{program}" has one command, start, which accepts no arguments')
        trio.run(_until_signal, parsed)
    except HelpAsked:
        say(text)
    except BadFlags as error:
        sys.stderr.write(f"Error: {error}\n{text}")
        return Exit.ERROR
    except (CommandFailed, BadURL, NetworkError, TLSError) as error:
        sys.stderr.write(f"Error: {error}\n")
        return Exit.ERROR
    return Exit.OK


async def _until_signal(parsed: Parsed) -> None:
    log, network = LineLog([sys.stderr]), RealNetwork()
    remotes = await find_members(parsed, network, log)
    address = _address(parsed.text("listen-addr"))
    await _refuse_loop(address, remotes)
    listeners = await network.listen(address)
    proxy = Proxy(remotes, parsed.seconds("retry-delay"), network, log)
    with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
        async with trio.open_nursery() as nursery:
            await nursery.start(trio.serve_listeners, proxy.serve, listeners)
            endpoints = [str(remote.address) for remote in remotes]
            log.info("ready to proxy client requests", endpoints=endpoints)
            notify_systemd("READY=1")
            await anext(signals)
            nursery.cancel_scope.cancel()


async def find_members(parsed: Parsed, network: Network, log: Log) -> list[Remote]:
    """The members that DNS names and that pass validation, or else those of --endpoints.

    Raises:
        CommandFailed, BadURL, TLSError: a flag is wrong, or there is no member.
    """
    remotes = []
    if domain := parsed.text("discovery-srv"):
        found = await discover(domain, parsed.text("discovery-srv-name"))
        log.info("discovered cluster from SRV", srv_server=domain, endpoints=list(found))
        tls = TLSSettings(trusted_ca_file=parsed.text("trusted-ca-file"), server_name=domain)
        for url, target in found.items():
            address = parse_url(url)
            if parsed.is_on("insecure-discovery") or not (
                failure := await _validation_error(address, ClientTLS(tls, log), domain, network)
            ):
                remotes.append(Remote(address, target.priority, target.weight))
            else:
                log.warning("failed to validate discovered endpoints", endpoint=url, error=failure)
    remotes = remotes or [Remote(_address(word)) for word in parsed.words("endpoints") if word]
    if not remotes:
        raise CommandFailed("no endpoints found")
    return remotes


async def _validation_error(address: Address, tls: ClientTLS, domain: str, network: Network) -> str:
    """Why a discovered member is not trusted; empty if it has a certificate for the domain."""
    if not address.secure:
        return "the endpoint does not use TLS"
    try:
        await look_up(network, address)
        with trio.fail_after(CONNECT_SECONDS):
            async with TLSStream(await network.connect(address), tls.engine(domain)) as stream:
                await stream.do_handshake()
    except (NetworkError, trio.TooSlowError) as error:
        return str(error) or "i/o timeout"
    except trio.BrokenResourceError as error:
        return handshake_words(error)
    return ""


def _address(text: str) -> Address:
    """Parse `host:port` or a URL, whose scheme has no effect.  Raises BadURL."""
    return parse_url(endpoint_url(text, secure=False))


async def _refuse_loop(listening: Address, remotes: Sequence[Remote]) -> None:
    """Raises CommandFailed if the gateway would forward connections to itself."""
    for address in (one.address for one in remotes if one.address.port == listening.port):
        if address.path or listening.path:
            is_loop = address.path == listening.path
        else:
            found = set(await lookup_addresses(address.host or "localhost"))
            own = (
                _LOOPBACK if listening.host in WILDCARDS else await lookup_addresses(listening.host)
            )
            is_loop = not found.isdisjoint(own)
        if is_loop:
            raise CommandFailed(
                f"endpoint {address} should not resolve to the gateway listen addr ({listening})"
            )
