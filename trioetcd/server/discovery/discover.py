"""Finds the first members by the discovery method that the configuration names.

The result is the same as if `--initial-cluster` had listed the members.
"""

import random
from dataclasses import replace

from trioetcd.server.config.server import ServerConfig
from trioetcd.server.config.server_settings import DiscoverySettings
from trioetcd.server.discovery.dns import find_in_dns
from trioetcd.server.discovery.errors import DiscoveryError
from trioetcd.server.discovery.service import Candidate, find_by_service, open_registry
from trioetcd.wire.net.dns import NameService
from trioetcd.wire.net.network import Network
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.factory import ClientTLS, TLSError, TLSSettings


async def discover(
    config: ServerConfig, network: Network, names: NameService, rng: random.Random, log: Log
) -> ServerConfig:
    """Return the configuration with the first members filled in.

    Raises:
        DiscoveryError: they cannot be found.
    """
    settings, node = config.cluster.discovery, config.node
    if settings.srv_domain:
        found = await find_in_dns(
            names, settings.srv_domain, settings.srv_name, node.name, node.peer_urls, log
        )
        config = _trusting(config, found)
        return replace(config, node=replace(node, initial_cluster=found))
    if not settings.endpoints:
        return config
    async with open_registry(
        network,
        [_with_scheme(one, settings) for one in settings.endpoints],
        settings.token,
        rng,
        tls=_tls(settings, config.listen.peer_tls, log),
        dial_timeout=settings.dial_timeout,
        request_timeout=settings.request_timeout,
        user=settings.user,
        password=settings.password,
    ) as registry:
        found = await find_by_service(registry, Candidate(node.name, node.peer_urls), log, rng)
    known = replace(node, initial_cluster=found, cluster_token=settings.token)
    return replace(config, node=known)


def _trusting(config: ServerConfig, found: dict[str, tuple[str, ...]]) -> ServerConfig:
    """TLS settings after DNS discovery: members need certificates for the domain, as in etcd."""
    peer_tls = config.listen.peer_tls
    secure = any(url.startswith("https://") for urls in found.values() for url in urls)
    if not secure or peer_tls.trusted_ca_file:
        return config
    named = replace(peer_tls, server_name=config.cluster.discovery.srv_domain)
    return replace(config, listen=replace(config.listen, peer_tls=named))


def _with_scheme(endpoint: str, settings: DiscoverySettings) -> str:
    if "://" in endpoint:
        return endpoint
    return f"http://{endpoint}" if settings.insecure_transport else f"https://{endpoint}"


def _tls(settings: DiscoverySettings, peers: TLSSettings, log: Log) -> ClientTLS | None:
    """The service has its own certificates and CA, and the restrictions that hold for peers."""
    if not any(_with_scheme(one, settings).startswith("https") for one in settings.endpoints):
        return None
    try:
        return ClientTLS(
            TLSSettings(
                cert_file=settings.cert_file,
                key_file=settings.key_file,
                trusted_ca_file=settings.ca_file,
                skip_verify=settings.insecure_skip_tls_verify,
                crl_file=peers.crl_file,
                allowed_cn=peers.allowed_cn,
                allowed_hostname=peers.allowed_hostname,
                min_version=peers.min_version,
                max_version=peers.max_version,
                cipher_suites=peers.cipher_suites,
            ),
            log,
        )
    except TLSError as error:
        raise DiscoveryError(str(error)) from error
