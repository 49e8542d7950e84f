"""Finds out which URLs of `--initial-cluster` are other names for a cluster's listed peer URLs.

An operator may add a member by its IP address, and start it with host names, or the reverse.
Source: etcd pkg/netutil (URLStringsEqual).
"""

from __future__ import annotations

from collections.abc import Collection
from functools import partial

from trioetcd.actors.cluster.urls import share_url
from trioetcd.wire.errors import BadURL
from trioetcd.wire.net.network import LookupFailed, Network, look_up, parse_url
from trioetcd.wire.support.fan_out import ask_all


async def find_aliases(
    network: Network, configured: Collection[str], listed: Collection[str]
) -> dict[str, str]:
    """Map configured URLs to the listed ones with the same scheme, IP address and port.

    Only URLs that differ in their text are looked up.  One whose lookup fails has no alias.
    """
    ours = [url for url in configured if not share_url([url], listed)]
    theirs = [url for url in listed if not share_url([url], configured)]
    if not (ours and theirs):
        return {}
    resolve = partial(_resolved, network)
    found = await ask_all(ours + theirs, resolve, ignoring=(LookupFailed, BadURL))
    return {
        url: other
        for url in ours
        for other in theirs
        if found.get(url, set()) & found.get(other, set())
    }


async def _resolved(network: Network, url: str) -> set[tuple[bool, str, int]]:
    address = parse_url(url)
    return {(address.secure, host, address.port) for host in await look_up(network, address)}
