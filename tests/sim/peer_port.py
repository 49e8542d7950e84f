"""The peer port of a simulated member as `serve` sets it up: with TLS, and with its own URLs."""

import datetime
import tempfile
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from functools import cache, partial
from pathlib import Path

import trio
from cryptography import x509
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.listening import bound
from trioetcd.server.node.peer_port import start_peer_ports
from trioetcd.server.node.ports import PeerTLS, serve_lobby_at
from trioetcd.server.node.running_node import RunningNode
from trioetcd.server.node.seams import Seams
from trioetcd.server.startup.start import StartupHooks, start_node
from trioetcd.server.storage.data_directory import Databases
from trioetcd.wire.support.log import Log, NullLog
from trioetcd.wire.tls.factory import ClientTLS, ServerTLS, TLSSettings


@asynccontextmanager
async def start_listening_node(
    settings: NodeSettings,
    seams: Seams,
    databases: Databases,
    log: Log,
    *,
    listen_urls: Sequence[str],
    has_certificate: bool,
) -> AsyncIterator[RunningNode]:
    """Like `start_node`, but listen at `listen_urls`, whatever the settings advertise."""
    tls = _with_certificate() if has_certificate else _without_certificate()
    async with AsyncExitStack() as listeners:

        async def serve_peers(node: RunningNode, nursery: trio.Nursery) -> None:
            places = await listeners.enter_async_context(bound(seams.network, listen_urls))
            await start_peer_ports(node.parts, node.services, node.transport, places, tls.server)

        serve_lobby = partial(serve_lobby_at, listen_urls, seams.network, tls.server, log)
        hooks = StartupHooks(serve_early=serve_peers, serve_lobby=serve_lobby)
        seams = replace(seams, peer_tls=tls.client)
        async with start_node(settings, seams, databases, log=log, tls=tls, hooks=hooks) as node:
            yield node


@cache
def _with_certificate() -> PeerTLS:
    """As with `--peer-auto-tls`, the certificate is self-signed, and is not verified."""
    # Ed25519's signatures have a fixed size.  Segments of random sizes would change a seed's run.
    key = Ed25519PrivateKey.generate()
    name = x509.Name.from_rfc4514_string("CN=member")
    validity = [datetime.datetime(year, 1, 1, tzinfo=datetime.UTC) for year in (2000, 2100)]
    certificate = x509.CertificateBuilder(name, name, key.public_key(), 1, *validity)
    with tempfile.TemporaryDirectory() as folder:  # a port keeps a certificate whose file is gone
        both = Path(folder, "member.pem")
        both.write_bytes(
            certificate.sign(key, None).public_bytes(Encoding.PEM)
            + key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        )
        server = ServerTLS(TLSSettings(cert_file=str(both), key_file=str(both)), NullLog())
    return PeerTLS(server, ClientTLS(TLSSettings(skip_verify=True), NullLog()))


@cache
def _without_certificate() -> PeerTLS:
    """Such a member dials `https` URLs, too, but does not trust the other members' certificate."""
    return PeerTLS(None, ClientTLS(TLSSettings(), NullLog()))
