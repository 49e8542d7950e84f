"""Checks that a client's certificate is for the address it connects from, as etcd members do.

Source: etcd client/pkg/transport/listener_tls.go (checkCertSAN, isHostInDNS); Go crypto/x509.
"""

from __future__ import annotations

from collections.abc import Iterable

from trioetcd.wire.certificates.names import Identity
from trioetcd.wire.net.network import lookup_addresses, reverse_lookup
from trioetcd.wire.tls.peer_check import PeerRefused


async def check_address(who: Identity, host: str) -> None:
    """Check a certificate's names against the IP address `host`.

    A certificate without names and addresses is allowed from everywhere.  DNS is asked for names
    and addresses, so the caller has to limit the time.

    Raises:
        PeerRefused: the certificate is for other hosts.
    """
    names, addresses = who.dns_names, who.ip_addresses
    if not names and not addresses:
        return
    if addresses and who.answers_to(host):
        return
    if not names:
        valid = ", ".join(addresses)
        raise PeerRefused(f"x509: certificate is valid for {valid}, not {host}")
    if not await _is_called(host, names):
        shown = " ".join(f'"{name}"' for name in names)
        raise PeerRefused(f'tls: "{host}" does not match any of DNSNames [{shown}]')


async def _is_called(host: str, names: Iterable[str]) -> bool:
    """Whether DNS connects the address with one of the names, in either direction.

    A wildcard stands for any number of labels here.
    """
    found = await reverse_lookup(host)
    if found and any(
        found.endswith(name[1:]) if name.startswith("*.") else found == name for name in names
    ):
        return True
    for name in names:
        if not name.startswith("*.") and host in await lookup_addresses(name):
            return True
    return False
