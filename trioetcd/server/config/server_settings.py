"""The settings that `serve` has in addition to those of its member.  Times are in seconds."""

from collections.abc import Iterable
from dataclasses import dataclass

from trioetcd.actors.cluster.urls import DEFAULT_PEER_URL
from trioetcd.server.config import flag
from trioetcd.server.config.flag import Flag, set_by
from trioetcd.wire.http2.limits import KeepAlive, Limits
from trioetcd.wire.net.network import is_local, parse_url
from trioetcd.wire.tls.settings import TLSSettings


@dataclass(frozen=True, kw_only=True)
class ListenSettings:
    """URLs at which the server listens, and the limits of their connections."""

    client_urls: tuple[str, ...] = set_by(
        flag.urls("listen-client-urls", "http://localhost:2379", "URLs to listen on for clients.")
    )
    # If there are any, HTTP is served here instead of at `client_urls`.
    client_http_urls: tuple[str, ...] = set_by(
        flag.urls("listen-client-http-urls", "", "URLs to listen on for HTTP requests only.")
    )
    peer_urls: tuple[str, ...] = set_by(
        flag.urls("listen-peer-urls", DEFAULT_PEER_URL, "URLs to listen on for other members.")
    )
    metrics_urls: tuple[str, ...] = set_by(
        flag.urls("listen-metrics-urls", "", "More URLs to serve metrics and health on.")
    )
    client_tls: TLSSettings
    peer_tls: TLSSettings
    client_auto_tls: bool
    peer_auto_tls: bool = set_by(
        flag.switch("peer-auto-tls", False, "Make a self-signed certificate for other members.")
    )
    certificate_years: int
    reuse_port: bool = set_by(
        flag.switch("socket-reuse-port", False, "Set SO_REUSEPORT on listeners.")
    )
    limits: Limits
    keep_alive: KeepAlive

    @property
    def is_open_to_network(self) -> bool:
        """Whether a client on another machine can connect without a certificate."""
        return bool(open_urls((*self.client_urls, *self.client_http_urls), self.client_tls))


def open_urls(urls: Iterable[str], tls: TLSSettings | None) -> list[str]:
    """The listen URLs at which another machine needs no certificate.  Raises BadURL."""
    is_guarded = tls is not None and tls._requires_client_certificate
    addresses = {url: parse_url(url) for url in urls}
    return [
        url for url, at in addresses.items() if not (is_local(at) or (at.secure and is_guarded))
    ]


@dataclass(frozen=True, kw_only=True)
class HTTPSettings:
    """The HTTP endpoints next to gRPC; `*` in a list of names means all."""

    gateway: bool = set_by(flag.switch("enable-grpc-gateway", True, "Serve the JSON gateway."))
    cors: tuple[str, ...] = set_by(
        Flag("cors", flag.parse_origins, (), "Origins of the web pages that are served; *: all.")
    )
    host_whitelist: tuple[str, ...] = set_by(
        flag.words("host-whitelist", "*", "Host headers accepted on plain HTTP.")
    )


@dataclass(frozen=True, kw_only=True)
class DiscoverySettings:
    """How to find the first members: the v3 discovery service, or DNS."""

    endpoints: tuple[str, ...] = set_by(
        Flag(
            "discovery-endpoints",
            flag.parse_endpoints,
            (),
            "Endpoints of the v3 discovery service.",
        )
    )
    token: str = set_by(flag.text("discovery-token", "", "Token of the v3 discovery service."))
    dial_timeout: float = set_by(
        flag.seconds("discovery-dial-timeout", 2.0, "Dial timeout of the v3 discovery service.")
    )
    request_timeout: float = set_by(
        flag.seconds(
            "discovery-request-timeout", 5.0, "Request timeout of the v3 discovery service."
        )
    )
    insecure_transport: bool = set_by(
        flag.switch(
            "discovery-insecure-transport", True, "Talk to the discovery service without TLS."
        )
    )
    insecure_skip_tls_verify: bool = set_by(
        flag.switch(
            "discovery-insecure-skip-tls-verify", False, "Do not verify the discovery service."
        )
    )
    cert_file: str = set_by(
        flag.text("discovery-cert", "", "Client certificate for the discovery service.")
    )
    key_file: str = set_by(flag.text("discovery-key", "", "Key of --discovery-cert."))
    ca_file: str = set_by(flag.text("discovery-cacert", "", "CA of the discovery service."))
    user: str = set_by(flag.text("discovery-user", "", "User of the discovery service."))
    password: str = set_by(
        flag.text("discovery-password", "", "Password of the discovery service."), is_secret=True
    )
    srv_domain: str = set_by(
        flag.text("discovery-srv", "", "DNS domain whose SRV records list the initial members.")
    )
    srv_name: str = set_by(
        flag.text("discovery-srv-name", "", "Suffix of the SRV names looked up.")
    )

    @property
    def is_enabled(self) -> bool:
        """Whether the first members are to be found by discovery."""
        return bool(self.srv_domain or self.endpoints)


@dataclass(frozen=True, kw_only=True)
class ClusterSettings:
    """How the member finds its cluster."""

    is_new: bool  # --initial-cluster-state; counts only while there are no data
    discovery: DiscoverySettings


@dataclass(frozen=True, kw_only=True)
class AuthSettings:
    token: str = set_by(
        flag.text("auth-token", "simple", "Type of authentication tokens: 'simple' or 'jwt,…'.")
    )
    token_ttl: float  # of simple ones, in seconds
