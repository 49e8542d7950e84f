"""`trioetcd grpc-proxy start`: turns the flags into a proxy, and runs it until a signal."""

import datetime
import os
import platform
import random
import signal
import sys
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path

import h11
import trio

from trioetcd.actors.kernel import ThreadExecutor
from trioetcd.actors.kernel.sampler import Sampler
from trioetcd.cli.ctl.member_http import get_page
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.log_output import LineLog
from trioetcd.cli.pflag import Parsed
from trioetcd.cli.proxies.grpc_proxy_flags import FLAGS, check_flags
from trioetcd.cli.proxies.startup import address_of, find_members, refuse_loop, run_start
from trioetcd.cli.serve.process import notify_systemd
from trioetcd.grpc_proxy.server import ProxySettings, open_proxy
from trioetcd.server.api.pages.debug import ProfilePage
from trioetcd.server.memory import spare_collector
from trioetcd.server.metrics.families import CONTENT_TYPE
from trioetcd.wire.grpc.client.keepalive import ClientKeepAlive
from trioetcd.wire.http import HTTPResponse
from trioetcd.wire.http1.proxy import with_proxy
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.http2.limits import MAX_STREAMS, KeepAlive
from trioetcd.wire.net.network import Address, Network, RealNetwork
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.portability.os_processes import raise_descriptor_limit
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings

PAGE_SECONDS = 10.0  # for an HTTP endpoint of a member
_SIGNALS = signal.SIGINT, signal.SIGTERM


def grpc_proxy(arguments: Sequence[str], program: str) -> int:
    """Run the proxy and return its exit status."""
    return run_start(FLAGS, _until_signal, arguments, program)


async def _until_signal(parsed: Parsed) -> None:
    check_flags(parsed)
    raise_descriptor_limit()
    spare_collector()
    level = "debug" if parsed.is_on("debug") else "info"
    with LineLog([sys.stderr], level=level).on_thread() as log:
        await _serve(parsed, with_proxy(RealNetwork(), os.environ), log)


async def _serve(parsed: Parsed, network: Network, log: Log) -> None:
    address = address_of(parsed.text("listen-addr"))
    server_tls, client_tls = _server_tls(parsed, address, log), _client_tls(parsed, log)
    has_tls = any(client_tls.settings._files) or client_tls.settings.skip_verify
    remotes = await find_members(parsed, network, log, client_tls.settings, secure=has_tls)
    await refuse_loop(address, remotes, "proxy")
    listeners = await _listen(network, address, server_tls)
    log.info("listening for gRPC proxy client requests", address=str(address))
    settings = _settings(parsed, [remote.address for remote in remotes])
    metrics = partial(_member_metrics, network, client_tls)
    async with open_proxy(settings, network, client_tls, metrics, random.Random(), log) as proxy:
        member_page = partial(_member_page, network, client_tls)
        proxy.pages.routes["/debug/compacted"] = partial(proxy.pages.compacted, member_page)
        if parsed.is_on("enable-pprof"):
            proxy.pages.routes["/debug/profile"] = ProfilePage(ThreadExecutor(1), Sampler)
        if url := parsed.text("metrics-addr"):
            extra = address_of(url)
            tls = server_tls if extra.secure else None
            await proxy.serve(await _listen(network, extra, tls), tls, time.time, only_pages=True)
            log.info("gRPC proxy listening for metrics", address=url)
        await proxy.serve(listeners, server_tls, time.time)
        with trio.open_signal_receiver(*_SIGNALS) as signals:
            log.info("started gRPC proxy", address=str(address))
            notify_systemd("READY=1")
            await anext(signals)
        log.info("stopping gRPC proxy")


async def _listen(
    network: Network, address: Address, tls: ServerTLS | None
) -> Sequence[trio.abc.Listener[trio.abc.Stream]]:
    if address.secure and tls is None:
        raise CommandFailed(f"TLS at {address} needs --cert-file and --key-file, or --auto-tls")
    return await network.listen(address)


def _settings(parsed: Parsed, endpoints: Sequence[Address]) -> ProxySettings:
    """As in etcd, a size or a timeout that is not positive selects the default of Go's client."""
    return ProxySettings(
        endpoints=endpoints,
        sync_seconds=parsed.seconds("endpoints-auto-sync-interval"),
        namespace=os.fsencode(parsed.text("namespace")),
        name=platform.node(),
        advertise_url=parsed.text("advertise-client-url"),
        resolver_prefix=os.fsencode(parsed.text("resolver-prefix")),
        resolver_ttl=parsed.number("resolver-ttl"),
        origins=parsed.words("cors"),
        send_bytes=max(parsed.number("max-send-bytes"), 0) or 2 << 20,
        receive_bytes=max(parsed.number("max-recv-bytes"), 0) or ProxySettings.receive_bytes,
        concurrent_streams=parsed.number("max-concurrent-streams") or MAX_STREAMS,
        keep_alive=KeepAlive(
            interval=max(parsed.seconds("grpc-keepalive-interval"), 0),
            timeout=max(parsed.seconds("grpc-keepalive-timeout"), 0) or KeepAlive().timeout,
            min_time=parsed.seconds("grpc-keepalive-min-time"),
        ),
        dial_keep_alive=ClientKeepAlive(
            interval=max(parsed.seconds("dial-keepalive-time"), 0),
            timeout=max(parsed.seconds("dial-keepalive-timeout"), 0) or ClientKeepAlive().timeout,
            without_calls=parsed.is_on("permit-without-stream"),
        ),
    )


def _client_tls(parsed: Parsed, log: Log) -> ClientTLS:
    """TLS towards the members, which would treat a common name as the user of anonymous calls."""
    settings = TLSSettings(
        cert_file=parsed.text("cert"),
        key_file=parsed.text("key"),
        trusted_ca_file=parsed.text("cacert"),
        skip_verify=parsed.is_on("insecure-skip-tls-verify"),
    )
    if settings.skip_verify:
        log.warning("--insecure-skip-tls-verify is set: any server can pose as a member")
    return ClientTLS(settings, log, is_anonymous=True)


def _server_tls(parsed: Parsed, address: Address, log: Log) -> ServerTLS | None:
    cert, key, ca = map(parsed.text, ("cert-file", "key-file", "trusted-ca-file"))
    if not (cert or key or ca):
        if not parsed.is_on("auto-tls"):
            return None
        cert, key = _self_signed(parsed, address)
    settings = TLSSettings(
        cert_file=cert,
        key_file=key,
        trusted_ca_file=ca,
        crl_file=parsed.text("client-crl-file"),
        cipher_suites=tuple(filter(None, parsed.words("listen-cipher-suites"))),
        min_version=parsed.text("tls-min-version") or "TLS1.2",
        max_version=parsed.text("tls-max-version"),
    )
    return ServerTLS(settings, log)


def _self_signed(parsed: Parsed, address: Address) -> tuple[str, str]:
    from trioetcd.wire.tls.self_signed import self_signed  # slow to import

    directory = Path(parsed.text("data-dir"), "fixtures", "proxy")
    years, now = parsed.number("self-signed-cert-validity"), datetime.datetime.now(datetime.UTC)
    try:
        return self_signed(directory, [address.host or "localhost"], years, now)
    except OSError as error:
        raise CommandFailed(f"cannot write the certificate of --auto-tls: {error}") from error


async def _member_metrics(network: Network, tls: ClientTLS, address: Address) -> HTTPResponse:
    return await _member_page(network, tls, address, "/metrics", ())


async def _member_page(
    network: Network, tls: ClientTLS, address: Address, target: str, headers: Headers
) -> HTTPResponse:
    failures = OSError, h11.ProtocolError, trio.BrokenResourceError, trio.TooSlowError
    try:
        with trio.fail_after(PAGE_SECONDS):
            page = await get_page(network, address, tls, target, headers)
    except failures as error:
        text = f"cannot get {target} of {address}: {str(error) or 'timed out'}\n"
        return HTTPResponse(500, text.encode())
    return HTTPResponse(page.status, page.body, [(b"content-type", CONTENT_TYPE)])
