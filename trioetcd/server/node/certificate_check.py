"""Warns at the start about certificates that clients or other members will probably refuse.

With such certificates no cluster forms, and the cause shows only in other members' logs.  They are
not refused here, because other members may trust other authorities.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Sequence

from cryptography import x509

from trioetcd.server.config.server import ServerConfig
from trioetcd.wire.certificates.flaws import flaws_for
from trioetcd.wire.certificates.identity import identity_of, refusal_for
from trioetcd.wire.certificates.pem_reader import certificates_in
from trioetcd.wire.certificates.remedies import called, command_for
from trioetcd.wire.certificates.verification import CertificateRefused, Purpose, Roots, verify_chain
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.files import read_file

WARN_DAYS = 30  # before a certificate expires
REFUSED = "certificate will be refused"
REFUSED_BY_SOME = "certificate will be refused by some programs"
ENDS = "certificate ends soon"
NEW_AUTHORITY = "trioetcd util certs init"


def warn_of_certificates(config: ServerConfig, now: datetime.datetime, log: Log) -> None:
    """Raises TLSError if a file has disappeared since it was loaded."""
    clients, peers = config.listen.client_tls, config.listen.peer_tls
    if clients.cert_file:
        hosts = _secure_hosts(config.node.client_urls)
        _warn(Purpose.SERVER, clients.cert_file, [], hosts, now, log)
        trusted = _certificates(clients.trusted_ca_file)
        _warn_of_authorities(clients.trusted_ca_file, trusted, now, log)
    if peers.cert_file and (hosts := _secure_hosts(config.node.peer_urls)):
        # Other members most likely trust the same authorities as this one.
        trusted = _certificates(peers.trusted_ca_file)
        _warn(Purpose.SERVER, peers.cert_file, trusted, hosts, now, log)
        _warn(Purpose.CLIENT, peers.shown_to_servers[0], trusted, (), now, log)
        _warn_of_authorities(peers.trusted_ca_file, trusted, now, log)


def _secure_hosts(urls: Sequence[str]) -> tuple[str, ...]:
    """The hosts of the https URLs."""
    addresses = [parse_url(url) for url in urls]
    return tuple(dict.fromkeys(one.host for one in addresses if one.secure and one.host))


def _certificates(file: str) -> list[x509.Certificate]:
    """The certificates in a file; none if there is no path.  Raises TLSError."""
    return certificates_in(read_file(file)) if file else []


def _warn_of_authorities(
    file: str, found: list[x509.Certificate], now: datetime.datetime, log: Log
) -> None:
    """Warn about authorities that expire; an expired one beside its successor is fine."""
    ends = [one.not_valid_after_utc for one in found]
    if ends and max(ends) < now:
        error = f"notAfter was {max(ends):%Y-%m-%d %H:%M} UTC"
        log.warning("nobody will be let in", file=file, error=error, remedy=NEW_AUTHORITY)


def _warn(
    purpose: Purpose,
    file: str,
    trusted: list[x509.Certificate],
    hosts: tuple[str, ...],
    now: datetime.datetime,
    log: Log,
) -> None:
    """Warn about the first certificate in `file`; its peers trust `trusted` and expect `hosts`."""
    chain = _certificates(file)
    if not chain:
        log.warning(REFUSED, file=file, error="the certificate cannot be understood")
        return
    who, remedy = called(chain[0]), command_for(chain[0], hosts)
    for message, reason in _reasons(chain, purpose, trusted, hosts, now):
        log.warning(message, file=file, certificate=who, error=reason, remedy=remedy)


def _reasons(
    chain: list[x509.Certificate],
    purpose: Purpose,
    trusted: list[x509.Certificate],
    hosts: tuple[str, ...],
    now: datetime.datetime,
) -> Iterator[tuple[str, str]]:
    """The messages to log, each with its cause."""
    own = chain[0]
    flaws = list(flaws_for(own, purpose, now))
    for flaw in flaws:
        yield (REFUSED if flaw.is_fatal else REFUSED_BY_SOME), str(flaw)
    if any(flaw.is_fatal for flaw in flaws):
        return
    if own.not_valid_after_utc < now + datetime.timedelta(days=WARN_DAYS):
        yield ENDS, f"notAfter is {own.not_valid_after_utc:%Y-%m-%d %H:%M} UTC"
    if trusted:
        try:
            verify_chain(own, chain[1:], Roots(trusted), now, purpose)
        except CertificateRefused as refusal:
            yield REFUSED, str(refusal)
    for host in hosts:
        if why := refusal_for(identity_of(own), host):
            yield REFUSED, f"subjectAltName: {why}"
