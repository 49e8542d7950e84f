"""Parses the machines of a cluster, which the operator types as NAME=ADDRESS.

Pure: no name is looked up, because the machines need not exist yet.
"""

import re
from collections.abc import Iterable, Sequence
from ipaddress import IPv4Address, IPv6Address, ip_address
from typing import NamedTuple

from trioetcd.cli.errors import CommandFailed
from trioetcd.wire.net.network import Address

CLIENT_PORT, PEER_PORT, METRICS_PORT = 2379, 2380, 2381
MAX_NAME_LENGTH = 40  # a certificate's common name has 64 characters, and a CA's needs a suffix
MAX_HOST_LENGTH = 253
_NAME = re.compile(r"[A-Za-z0-9][A-Za-z0-9._-]*")
_LABEL = r"(?!-)[a-z0-9_-]{1,63}(?<!-)"
# The resolver takes a name that ends in a number, such as 10.1 or 0x7f, for an address.
_HOST_NAME = re.compile(rf"({_LABEL}\.)*(?!([0-9]+|0x[0-9a-f]+)\Z){_LABEL}")
_TAKEN_NAMES = re.compile("ca|root|.*-key", re.IGNORECASE)  # by other files among the certificates
_FORM = "write each machine as NAME=ADDRESS, such as infra1=10.0.0.1"


class Machine(NamedTuple):
    """A member's name, and the IP address or host name at which others reach it."""

    name: str
    host: str  # in its canonical form

    def __str__(self) -> str:
        return f"{self.name}={self.host}"

    def address(self, port: int) -> str:
        return str(Address(self.host, port))

    def url(self, port: int) -> str:
        return f"https://{self.address(port)}"

    @property
    def is_loopback(self) -> bool:
        address = _ip_address(self.host)
        return address.is_loopback if address else self.host == "localhost"

    @property
    def certified_hosts(self) -> list[str]:
        """The hosts of its certificates.  Its name is one, since that is often its host name."""
        names = filter(_HOST_NAME.fullmatch, [self.name.lower()])
        return [*dict.fromkeys([self.host, *names, "localhost", "127.0.0.1", "::1"])]


def parse_machines(words: Iterable[str]) -> list[Machine]:
    """Parse machines, which commas may separate as in --initial-cluster.  Raises CommandFailed."""
    machines = [_machine(pair.strip()) for word in words for pair in word.split(",") if pair]
    check_together(machines)
    return machines


def check_name(name: str, of: str) -> None:
    """A name becomes a part of paths, settings and certificates.  Raises CommandFailed."""
    if not _NAME.fullmatch(name) or len(name) > MAX_NAME_LENGTH:
        raise CommandFailed(
            f"invalid name of {of} {name!r}: use at most {MAX_NAME_LENGTH} ASCII letters, digits, "
            "dots, hyphens and underscores, and begin with a letter or a digit"
        )


def check_together(machines: Sequence[Machine]) -> None:
    """Raise CommandFailed unless these machines can form one cluster."""
    for at, one in enumerate(machines):
        for other in machines[:at]:
            if conflict := _conflict(other, one):
                raise CommandFailed(f"{other} and {one} {conflict}")


def _conflict(one: Machine, other: Machine) -> str:
    if one.name == other.name:
        return "have the same name"
    if one.name.lower() == other.name.lower():
        return "have names that differ only in letter case"
    if one.host == other.host:
        return "have the same address, and a machine runs only one member"
    if one.is_loopback != other.is_loopback:
        return "cannot reach each other, because only one of them has a loopback address"
    addresses = filter(None, (_ip_address(one.host), _ip_address(other.host)))
    if len({address.version for address in addresses}) > 1:
        return (
            "mix IPv4 and IPv6, but a member has to connect from the address in its certificate: "
            "use one kind, or host names"
        )
    return ""


def _machine(pair: str) -> Machine:
    name, has_address, host = pair.partition("=")
    if not (has_address and name and host):
        raise CommandFailed(f"{pair!r} lacks a name or an address: {_FORM}")
    check_name(name, "a member")
    if _TAKEN_NAMES.fullmatch(name):
        raise CommandFailed(
            f"a member cannot be named {name!r}: ca, root and names that end in -key are taken "
            "by other files among the certificates"
        )
    try:
        return Machine(name, _canonical_host(host))
    except ValueError as error:
        raise CommandFailed(f"invalid address of {name}: {error}") from error


def _canonical_host(text: str) -> str:
    """Raises ValueError."""
    if "://" in text or "@" in text:  # not repeated, since a URL may contain a password
        raise ValueError("give only the IP address or host name, without a scheme or a user")
    if re.fullmatch(r"(\[.*\]|[^:]*):[0-9]*", text):
        raise ValueError(
            f"{text!r} has a port: leave it out, because members use the ports {CLIENT_PORT}, "
            f"{PEER_PORT} and {METRICS_PORT}"
        )
    if address := _ip_address(re.sub(r"\A\[(.*)\]\Z", r"\1", text)):
        return str(_reachable(address))
    name = text.lower().removesuffix(".")
    if not text.isascii():
        raise ValueError(f"{text!r} is not ASCII: write an international name in its xn-- form")
    if not _HOST_NAME.fullmatch(name) or len(name) > MAX_HOST_LENGTH:
        raise ValueError(f"{text!r} is neither an IP address nor a host name")
    return name


def _reachable(address: IPv4Address | IPv6Address) -> IPv4Address | IPv6Address:
    """Raises ValueError."""
    if isinstance(address, IPv6Address):
        if address.scope_id or address.is_link_local:
            raise ValueError(f"{address} needs a zone, which differs between machines")
        address = address.ipv4_mapped or address
    if address.is_unspecified or address.is_multicast or str(address) == "255.255.255.255":
        raise ValueError(f"{address} is not the address of one machine")
    return address


def _ip_address(text: str) -> IPv4Address | IPv6Address | None:
    try:
        return ip_address(text)
    except ValueError:
        return None
