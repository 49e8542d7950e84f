"""The first members of a cluster, from a domain's SRV records.

Source: etcd server/embed/config.go (GetDNSClusterNames, PeerURLsMapAndToken),
client/pkg/srv/srv.go.
"""

from collections.abc import Mapping, Sequence

from trioetcd.actors.cluster.initial_cluster import InitialCluster
from trioetcd.server.discovery.errors import DiscoveryError
from trioetcd.wire.net.dns import NameNotFound, NameService, ServiceTarget
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.support.log import Log

SERVICES = (("https", "etcd-server-ssl"), ("http", "etcd-server"))

type _OwnURLs = Mapping[tuple[str, int], str]
"""The schemes of this member's URLs, by address and port."""


async def find_in_dns(
    names: NameService, domain: str, suffix: str, name: str, advertised: Sequence[str], log: Log
) -> dict[str, tuple[str, ...]]:
    """Peer URLs by member name.  DNS has no names of members, so all but `name` are numbered.

    A record is this member's own if it leads to the address and port of one of the peer URLs
    that it advertises.  `suffix` is appended to the service's name, after a dash.

    Raises:
        DiscoveryError: the member's own host is unknown, there are no records, or none is its own.
    """
    try:
        own = await _own(names, advertised)
    except NameNotFound as error:
        raise DiscoveryError(f"error setting up initial cluster: {error}") from error
    found: dict[str, tuple[str, ...]] = {}
    failures: list[str] = []
    for scheme, service in SERVICES:
        service = f"{service}-{suffix}" if suffix else service
        query = f"_{service}._tcp.{domain}"
        try:
            cluster = await _members(names, scheme, query, name, own)
        except NameNotFound as error:
            failures.append(f"error querying DNS SRV records for _{service} {error}")
            continue
        log.info(
            "got bootstrap from DNS",
            service_scheme=scheme,
            service_name=service,
            server_name=name,
            discovery_srv=domain,
            advertise_peer_urls=list(advertised),
            found_cluster=[f"{one}={url}" for one, urls in cluster.items() for url in urls],
        )
        _merge(found, cluster)
    if not found:
        raise DiscoveryError(f"error setting up initial cluster: {'; '.join(failures)}")
    if name not in found:
        raise DiscoveryError(
            f'error setting up initial cluster: cannot find local etcd member "{name}" in SRV '
            "records"
        )
    return found


async def _members(
    names: NameService, scheme: str, query: str, name: str, own: _OwnURLs
) -> dict[str, tuple[str, ...]]:
    """The members that one SRV service lists.

    Hosts without an address are left out, unless no host has one.
    """
    found: dict[str, tuple[str, ...]] = {}
    unknown: NameNotFound | None = None
    for target in await names.services(query):
        try:
            at = await names.address(target.host), target.port
        except NameNotFound as error:
            unknown = error
            continue
        if at in own and own[at] != scheme:
            unknown = NameNotFound(
                None,
                f"bootstrap at {_url(scheme, target)} from DNS for {query} has scheme mismatch "
                f"with expected peer {own[at]}://{target.host}:{target.port}",
            )
            continue
        member = name if at in own else str(sum(one != name for one in found))
        found[member] = (*found.get(member, ()), _url(scheme, target))
    if not found and unknown is not None:
        raise unknown
    return found


async def _own(names: NameService, advertised: Sequence[str]) -> _OwnURLs:
    own = {}
    for url in advertised:
        address = parse_url(url)
        host = await names.address(address.host)
        own[host, address.port] = "https" if address.secure else "http"
    return own


def _url(scheme: str, target: ServiceTarget) -> str:
    host = f"[{target.host}]" if ":" in target.host else target.host
    return f"{scheme}://{host}:{target.port}"


def _merge(found: dict[str, tuple[str, ...]], more: InitialCluster) -> None:
    """Join the URLs of members with the same name, as `--initial-cluster` does.

    Each service numbers its members from 0, so their records are paired by position, as in etcd.
    """
    for name, urls in more.items():
        found[name] = (*found.get(name, ()), *urls)
