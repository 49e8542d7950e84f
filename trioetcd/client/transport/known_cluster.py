"""Decides for `sync_endpoints` which URLs a client learns, and which servers it may talk to.

The client has *given* addresses, which it always keeps, and *learned* ones from the member list.
Any address may come to belong to another cluster, and calls must never be spread over two.  So the
first cluster id that a given address shows is the client's, and each new connection must show it.

A restore from a backup may change the id, though, and the given addresses are the program's word on
where its cluster is.  So when the cluster cannot be reached anywhere, the client changes to the one
at a given address, unless it has seen that address *depart*: the address has left the member list,
or has shown another id while the client's cluster still served.

Pure.  `endpoint_sync.py` makes the calls.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from ipaddress import ip_address

from trioetcd.wire.errors import BadURL
from trioetcd.wire.net.network import Address, is_local, parse_url
from trioetcd.wire.pb.etcdserverpb import MemberListResponse

NO_ID = 0  # the server has not named its cluster; gRPC proxies and learners may not
_DEFAULT_PEER_URLS = ["http://localhost:2380"]


def voter_addresses(response: MemberListResponse) -> list[Address]:
    """The well-formed client URLs of all members except learners, which refuse most calls."""
    addresses = []
    for url in (url for one in response.members if not one.isLearner for url in one.clientURLs):
        with suppress(BadURL):
            addresses.append(parse_url(url))
    return addresses


def addresses_to_learn(
    advertised: Sequence[Address],
    *,
    source: Address,
    given: Collection[Address],
    learned: Collection[Address],
) -> tuple[Address, ...]:
    """The addresses that replace `learned`, once the server at `source` has listed `advertised`.

    - The scheme must be that of a given URL, so that a list cannot take a client out of TLS.
    - An address such as 0.0.0.0, or port 0, says how a member listens, and not where it is.
    - A loopback address or a Unix socket means the member's own machine.  That can be the client's
      only if `source` is local too.  Once learned, it stays in the lists of remote members as well.
    """
    schemes = {_scheme(one) for one in given}
    return tuple(
        one
        for one in dict.fromkeys(advertised)
        if one not in given and _scheme(one) in schemes and not _is_unspecified(one)
        if not _is_local(one) or _is_local(source) or one in learned
    )


def _scheme(address: Address) -> tuple[bool, bool]:
    return bool(address.path), address.secure


def _is_unspecified(address: Address) -> bool:
    if not address.host or not address.port:
        return not address.path
    try:
        return ip_address(address.host).is_unspecified
    except ValueError:
        return False


def _is_local(address: Address) -> bool:
    """Like `is_local`, and for the other names that RFC 6761 §6.3 reserves for loopback."""
    return is_local(address) or f".{address.host}".rstrip(".").endswith(".localhost")


class KnownCluster:
    """What a client knows of its cluster.  A blocking client passes it on to forked children."""

    def __init__(self, given: Sequence[Address]) -> None:
        self.given = tuple(given)
        self.learned: tuple[Address, ...] = ()
        self.id = NO_ID
        self._direct: set[Address] = set()  # given addresses that are known to lead to a member
        self._listed: set[Address] = set()  # given addresses in the latest list
        self._departed: set[Address] = set()
        self._strangers: dict[Address, int] = {}  # the other ids that given addresses last showed

    def admits(self, address: Address, shown_id: int) -> bool:
        """Note the id that a new connection has shown, and return whether calls may use it.

        Without an id, only a given address that may be a proxy's is admitted.
        """
        if address not in self.given:
            return shown_id == self.id != NO_ID and address in self.learned
        self._strangers.pop(address, None)
        if shown_id == NO_ID:
            return address not in self._direct
        self._direct.add(address)
        self.id = self.id or shown_id
        if shown_id != self.id:
            self._strangers[address] = shown_id
        return shown_id == self.id

    def learned_after(self, response: MemberListResponse, source: Address) -> tuple[Address, ...]:
        """What `learned` would be after this list."""
        if not self._is_usable(response):
            return self.learned
        advertised = voter_addresses(response)
        return addresses_to_learn(advertised, source=source, given=self.given, learned=self.learned)

    def note_list(self, response: MemberListResponse, source: Address) -> None:
        """Learn and forget addresses according to a current member list."""
        if not self._is_usable(response):
            return
        self.id, self.learned = response.header.cluster_id, self.learned_after(response, source)
        listed = set(voter_addresses(response)).intersection(self.given)
        self._departed = ((self._departed | self._listed) - listed) | set(self._strangers)
        self._direct |= listed
        self._listed = listed

    def _is_usable(self, response: MemberListResponse) -> bool:
        """Whether the list is of this cluster, and has an id that tells it from others.

        The id is a hash of the first peer URLs, so all single members with the default share it.
        """
        is_default = [list(one.peerURLs) for one in response.members] == [_DEFAULT_PEER_URLS]
        cluster_id = response.header.cluster_id
        return cluster_id != NO_ID and self.id in (NO_ID, cluster_id) and not is_default

    def note_unreachable(self) -> bool:
        """Note that no address leads to the cluster.  Return whether another one replaces it."""
        ids = {shown for one, shown in self._strangers.items() if one not in self._departed}
        if len(ids) != 1:
            return False
        self.id, self.learned, self._strangers = ids.pop(), (), {}
        return True
