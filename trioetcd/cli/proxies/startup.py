"""What the gateway and the gRPC proxy do at startup: read the flags, and find the members.

Source: etcd server/etcdmain/util.go (discoverEndpoints).
"""

import sys
from collections.abc import Awaitable, Callable, Sequence

import trio

from trioetcd.cli import help_pages
from trioetcd.cli.ctl.endpoints import discover
from trioetcd.cli.ctl.session import endpoint_url
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.pflag import BadFlags, Flags, HelpAsked, Parsed, parse_flags
from trioetcd.cli.proxies.tcp_proxy import CONNECT_SECONDS, Remote
from trioetcd.cli.serve.process import ProcessClock
from trioetcd.cli.standard_streams import say
from trioetcd.cli.value_hints import with_hint
from trioetcd.client.transport.urls import without_password
from trioetcd.wire.errors import BadURL
from trioetcd.wire.net.network import (
    WILDCARDS,
    Address,
    Network,
    NetworkError,
    look_up,
    lookup_addresses,
    parse_url,
)
from trioetcd.wire.support.hints import hint_of
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.errors import handshake_words
from trioetcd.wire.tls.factory import ClientTLS, TLSError, TLSSettings
from trioetcd.wire.tls.stream import TLSStream

_LOOPBACK = ["127.0.0.1", "::1", *WILDCARDS]


def run_start(
    flags: Flags, start: Callable[[Parsed], Awaitable[None]], arguments: Sequence[str], program: str
) -> int:
    """Run a program whose only command is `start`, and return its exit status."""
    text = help_pages.page(program.split()[-1:], program)
    try:
        parsed = parse_flags(flags, arguments)
        if parsed.all_arguments != ["start"]:
            raise BadFlags(f'"{program}" has one command, start, which accepts no arguments')
        trio.run(start, parsed, clock=ProcessClock())
    except HelpAsked:
        say(text)
    except BadFlags as error:
        sys.stderr.write(f"Error: {error.with_help(text)}")
        return Exit.ERROR
    except (CommandFailed, BadURL, NetworkError, TLSError) as error:
        sys.stderr.write(f"Error: {with_hint(str(error), hint_of(error))}\n")
        return Exit.ERROR
    return Exit.OK


async def find_members(
    parsed: Parsed, network: Network, log: Log, tls: TLSSettings, *, secure: bool = False
) -> list[Remote]:
    """The members that DNS names and that pass validation, or else those of --endpoints.

    `tls` is for the validation.  With `secure`, an endpoint without a scheme uses TLS.

    Raises:
        CommandFailed, BadURL, TLSError: a flag is wrong, or there is no member.
    """
    remotes = []
    if domain := parsed.text("discovery-srv"):
        found = await discover(domain, parsed.text("discovery-srv-name"))
        log.info("discovered cluster from SRV", srv_server=domain, endpoints=list(found))
        for url, target in found.items():
            address = parse_url(url)
            if parsed.is_on("insecure-discovery") or not (
                failure := await _validation_error(address, ClientTLS(tls, log), domain, network)
            ):
                remotes.append(Remote(address, target.priority, target.weight))
            else:
                log.warning("failed to validate discovered endpoints", endpoint=url, error=failure)
    given = filter(None, parsed.words("endpoints"))
    remotes = remotes or [Remote(address_of(word, secure=secure)) for word in given]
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


def address_of(text: str, *, secure: bool = False) -> Address:
    """Parse `host:port` or a URL.  Raises BadURL."""
    return parse_url(endpoint_url(without_password(text), secure=secure))  # errors show the URL


async def refuse_loop(listening: Address, remotes: Sequence[Remote], name: str) -> None:
    """Raises CommandFailed if the program of this name would forward to itself."""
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
                f"endpoint {address} should not resolve to the {name} listen addr ({listening})"
            )
