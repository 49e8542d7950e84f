"""Parses and checks `--initial-cluster`, the members of a new cluster.

Source: etcd client/pkg/types/urlsmap.go; server/config/config.go (VerifyBootstrap).
"""

from collections.abc import Callable, Collection, Iterable, Mapping, Sequence

from trioetcd.actors.cluster.member import Member, member_id
from trioetcd.actors.cluster.origin import FIRST_TERM
from trioetcd.actors.cluster.urls import canonical_url, check_urls
from trioetcd.actors.raft.types import ConfChange, ConfChangeType, Entry, EntryType
from trioetcd.wire.errors import BadURL
from trioetcd.wire.support.hints import hinted

type InitialCluster = Mapping[str, tuple[str, ...]]
"""Peer URLs by member name."""


class BadInitialCluster(ValueError):
    """The initial cluster is invalid; the message is etcd's."""


def parse_initial_cluster(text: str) -> dict[str, tuple[str, ...]]:
    """Parse `name=url[,name=url…]`; a name may be repeated, once for each of its URLs.

    Raises:
        BadURL: a URL is invalid.
    """
    urls: dict[str, list[str]] = {}
    for pair in filter(None, text.split(",")):
        name, _, url = pair.partition("=")
        urls.setdefault(name, []).append(url)
    try:
        return {name: check_urls(given) for name, given in urls.items()}
    except BadURL as error:
        if any("" in given for given in urls.values()):
            hinted(error, "write each member as NAME=URL")
        raise


def format_initial_cluster(cluster: InitialCluster) -> str:
    """The text that `parse_initial_cluster` reads, sorted."""
    return ",".join(sorted(f"{name}={url}" for name, urls in cluster.items() for url in urls))


def initial_members(cluster: InitialCluster, token: str) -> dict[str, Member]:
    """The members with which a cluster begins, by name."""
    return {
        name: Member(member_id(urls, token), tuple(urls), name=name)
        for name, urls in cluster.items()
    }


def first_entries(members: Iterable[Member]) -> list[Entry]:
    """The entries that add the initial members: sorted by id, in term 1, the same everywhere."""
    entries = []
    for index, member in enumerate(sorted(members, key=lambda one: one.id), 1):
        change = ConfChange(ConfChangeType.ADD_NODE, member.id, member.to_json())
        entries.append(Entry(EntryType.CONF_CHANGE, FIRST_TERM, index, change.marshal()))
    return entries


def check_bootstrap(
    cluster: InitialCluster,
    name: str,
    advertised: Collection[str],
    resolve: Callable[[str], str] = str,
) -> None:
    """Check that member `name`, which advertises these peer URLs, can start the cluster.

    URLs are compared by address.  `resolve` (see `canonical_url`) is called only for URLs that
    differ without it.

    Raises:
        BadInitialCluster: the member is missing or has other URLs, or a URL is listed twice.
    """
    check_initial_members(cluster, name)
    listed = cluster[name]
    unadvertised = _missing(listed, advertised, resolve)
    if unadvertised:
        raise BadInitialCluster(
            f"--initial-cluster has {_pairs(name, unadvertised)} but missing from "
            f"--initial-advertise-peer-urls={','.join(sorted(advertised))}"
        )
    unlisted = _missing(sorted(advertised), listed, resolve)
    if unlisted:
        raise BadInitialCluster(
            f"--initial-advertise-peer-urls has {','.join(unlisted)} but missing from "
            f"--initial-cluster={_pairs(name, sorted(advertised))}"
        )


def check_initial_members(cluster: InitialCluster, name: str) -> None:
    """Check that member `name` can join an existing cluster with these members.

    Raises:
        BadInitialCluster: see `check_bootstrap`.
    """
    if name not in cluster:
        raise BadInitialCluster(
            f'couldn\'t find local name "{name}" in the initial cluster configuration'
        )
    every = [canonical_url(url) for urls in cluster.values() for url in urls]
    if len(every) != len(set(every)):
        shown = format_initial_cluster(cluster)
        raise BadInitialCluster(f"initial cluster {shown} has duplicate url")


def check_founders(founders: InitialCluster, name: str, advertised: Collection[str]) -> None:
    """Check that a founder advertises the peer URLs of its entry, and no other member does.

    Raises:
        BadInitialCluster: that is not so, or a URL is listed twice.
    """
    own = set(map(canonical_url, advertised))
    for founder, urls in founders.items():
        check_initial_members(founders, founder)
        listed = set(map(canonical_url, urls))
        is_wrong = listed != own if founder == name else not listed.isdisjoint(own)
        if is_wrong:
            raise BadInitialCluster(
                f"the list of founders has {_pairs(founder, urls) or founder}, but this member is "
                f"{_pairs(name, sorted(advertised))}: correct its name or its peer URLs"
            )


def _missing(
    urls: Sequence[str], others: Collection[str], resolve: Callable[[str], str]
) -> list[str]:
    """Those of `urls` whose address none of `others` has."""
    for to_address in (str, resolve):
        if urls:
            present = {canonical_url(url, to_address) for url in others}
            urls = [url for url in urls if canonical_url(url, to_address) not in present]
    return list(urls)


def _pairs(name: str, urls: Sequence[str]) -> str:
    return ",".join(f"{name}={url}" for url in urls)
