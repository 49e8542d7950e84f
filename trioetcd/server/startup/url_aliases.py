"""Finds out which URLs of `--initial-cluster` or `--join` are other names for listed URLs.

An operator may add a member by its IP address, and start it with host names, or the reverse.
Source: etcd pkg/netutil (URLStringsEqual).
"""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from trioetcd.actors.cluster.urls import share_url
from trioetcd.wire.errors import BadURL
from trioetcd.wire.net.network import LookupFailed, Network, look_up, parse_url
from trioetcd.wire.support.fan_out import ask_all


class Aliases(NamedTuple):
    urls: Mapping[str, str] = {}  # the listed URL for each configured one that is an alias
    error: str = ""  # of a failed lookup, which may have hidden an alias


async def find_aliases(
    network: Network, configured: Collection[str], listed: Collection[str]
) -> Aliases:
    """Map configured URLs to the listed ones with the same scheme, IP address and port.

    Only URLs that differ in their text are looked up.
    """
    ours = [url for url in configured if not share_url([url], listed)]
    theirs = [url for url in listed if not share_url([url], configured)]
    if not (ours and theirs):
        return Aliases()
    errors: list[str] = []

    async def resolve(url: str) -> set[tuple[bool, str, int]]:
        try:
            address = parse_url(url)
            hosts = await look_up(network, address)
            return {(address.secure, host, address.port) for host in hosts}
        except LookupFailed as error:
            errors.append(str(error))
        except BadURL:
            pass
        return set()

    found = await ask_all(ours + theirs, resolve)
    urls = {url: other for url in ours for other in theirs if found[url] & found[other]}
    return Aliases(urls, min(errors, default=""))
