"""DNS queries: SRV records of a service, and the address of a host.

`NameService` is part of the network seam; simulations replace it with a table.
Source: RFC 2782 (SRV records); Go's net package (LookupSRV, ResolveTCPAddr and their words).
"""

import socket
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any, Protocol

import trio

from trioetcd.wire.net.network import LOOKUP_SECONDS
from trioetcd.wire.net.resolver import getaddrinfo
from trioetcd.wire.support.fork_guard import delaying_forks

SRV_SECONDS = 10.0  # for one query, with all servers and retries


class NameNotFound(OSError):
    """The query has failed; `str` is one line in Go's words."""

    def __str__(self) -> str:
        return self.strerror or ""


@dataclass(frozen=True, slots=True)
class ServiceTarget:
    """Host and port of one SRV record; `host` has no final dot."""

    host: str
    port: int
    priority: int = 0  # lower ones are preferred
    weight: int = 0  # its share among the records of its priority


class NameService(Protocol):
    """Answers the two kinds of DNS queries that members and clients make."""

    async def services(self, name: str) -> list[ServiceTarget]:
        """Return the SRV records of `_service._tcp.domain`, by priority.  Raises NameNotFound."""
        ...

    async def address(self, host: str) -> str:
        """Return a host's first address, IPv4 if it has one, as text.  Raises NameNotFound."""
        ...


def resolve_blocking(host: str) -> str:
    """Like `NameService.address`, for code outside Trio.  Returns `host` if it has no address."""
    try:
        with delaying_forks():
            return _preferred(socket.getaddrinfo(host, None, type=socket.SOCK_STREAM))
    except OSError, UnicodeError:
        return host


def _preferred(found: Sequence[tuple[Any, ...]]) -> str:
    """The first IPv4 address among results of getaddrinfo, or else the first one."""
    return str(min(found, key=lambda one: one[0] != socket.AF_INET)[4][0])


class SystemNameService:
    """Asks the name servers of the machine's configuration, or `servers` if there are any."""

    def __init__(self, servers: tuple[str, ...] = (), port: int = 53) -> None:
        self._servers = servers
        self._port = port

    async def services(self, name: str) -> list[ServiceTarget]:
        import dns.asyncresolver  # slow to import, and rarely needed
        from dns.rdtypes.IN.SRV import SRV

        try:
            resolver = dns.asyncresolver.Resolver(configure=not self._servers)
        except (dns.exception.DNSException, ValueError) as error:
            why = f"no usable DNS server in /etc/resolv.conf ({error})"
            raise NameNotFound(None, f"lookup {name}: {why}") from error
        if self._servers:
            resolver.nameservers = list(self._servers)
            resolver.port = self._port
        try:
            answer = await resolver.resolve(name, "SRV", lifetime=SRV_SECONDS)
        except (dns.resolver.NXDOMAIN, dns.resolver.NoAnswer) as error:
            raise NameNotFound(None, f"lookup {name}: no such host") from error
        except dns.exception.DNSException as error:
            raise NameNotFound(None, f"lookup {name}: {error}") from error
        records = [record for record in answer if isinstance(record, SRV)]
        records.sort(key=lambda record: (record.priority, -record.weight))
        return [
            ServiceTarget(
                record.target.to_text(omit_final_dot=True),
                record.port,
                record.priority,
                record.weight,
            )
            for record in records
        ]

    async def address(self, host: str) -> str:
        try:
            with trio.fail_after(LOOKUP_SECONDS):
                found = await getaddrinfo(host)
        except trio.TooSlowError as error:
            raise NameNotFound(None, f"lookup {host}: i/o timeout") from error
        except OSError as error:
            raise NameNotFound(None, f"lookup {host}: no such host") from error
        return _preferred(found)
