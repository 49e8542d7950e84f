"""Warns at startup about certificates that clients or other members will probably reject.

With such certificates no cluster forms, and the cause shows only in other members' logs.  The
member starts anyway, because other members may trust other CAs; but it does not `--join`.
"""

import datetime
from collections.abc import Iterator, Sequence

from trioetcd.server.config.server import ServerConfig
from trioetcd.wire.certificates.certificate import Certificate, certificates_in
from trioetcd.wire.certificates.expiry import warning_seconds
from trioetcd.wire.certificates.flaws import flaws_for, replacement_command
from trioetcd.wire.certificates.verification import (
    CertificateRejected,
    Purpose,
    Roots,
    verify_chain,
    verify_host,
)
from trioetcd.wire.net.network import parse_url
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.files import read_file

REFUSED = "certificate will be refused"
REFUSED_BY_SOME = "certificate will be refused by some programs"
EXPIRES = "certificate expires soon"
NEW_AUTHORITY = "trioetcd util certs init"


def warn_of_certificates(config: ServerConfig, now: datetime.datetime, log: Log) -> list[str]:
    """Returns why other members would refuse this one.  Raises TLSError if a file is gone."""
    refusals = []
    clients, peers = config.listen.client_tls, config.listen.peer_tls
    if clients.cert_file:
        hosts = _secure_hosts(config.node.client_urls)
        _warn(Purpose.SERVER, clients.cert_file, [], hosts, now, log)
        trusted = _certificates(clients.trusted_ca_file)
        _warn_of_authorities(clients.trusted_ca_file, trusted, now, log)
    if peers.cert_file and (hosts := _secure_hosts(config.node.peer_urls)):
        # Other members most likely trust the same authorities as this one.
        trusted = _certificates(peers.trusted_ca_file)
        refusals += _warn(Purpose.SERVER, peers.cert_file, trusted, hosts, now, log)
        as_client = _warn(Purpose.CLIENT, peers._shown_to_servers[0], trusted, (), now, log)
        refusals += as_client if trusted else []  # else no member asks for it
        _warn_of_authorities(peers.trusted_ca_file, trusted, now, log)
    return refusals


def _secure_hosts(urls: Sequence[str]) -> tuple[str, ...]:
    """The hosts of the https URLs."""
    addresses = [parse_url(url) for url in urls]
    return tuple(dict.fromkeys(one.host for one in addresses if one.secure and one.host))


def _certificates(file: str) -> list[Certificate]:
    """The certificates in a file; none if there is no path.  Raises TLSError."""
    return certificates_in(read_file(file).data) if file else []


def _warn_of_authorities(
    file: str, found: list[Certificate], now: datetime.datetime, log: Log
) -> None:
    """Warn if all trusted CAs have expired; an expired one next to its successor is fine."""
    expiries = [one.not_after for one in found]
    if expiries and max(expiries) < now:
        error = f"notAfter was {max(expiries):%Y-%m-%d %H:%M} UTC"
        log.warning("all trusted CAs have expired", file=file, error=error, remedy=NEW_AUTHORITY)


def _warn(
    purpose: Purpose,
    file: str,
    trusted: list[Certificate],
    hosts: tuple[str, ...],
    now: datetime.datetime,
    log: Log,
) -> list[str]:
    """Warn about the first certificate in `file`; its peers trust `trusted` and expect `hosts`.

    Returns the reasons for which they will refuse it.
    """
    chain = _certificates(file)
    if not chain:
        log.warning(REFUSED, file=file, error="the certificate cannot be parsed")
        return [f"{file} cannot be parsed"]
    name, remedy = chain[0].display_name, replacement_command(chain[0], hosts)
    reasons = list(_reasons(chain, purpose, trusted, hosts, now))
    for message, reason in reasons:
        log.warning(message, file=file, certificate=name, error=reason, remedy=remedy)
    return [f"{file}: {reason}" for message, reason in reasons if message == REFUSED]


def _reasons(
    chain: list[Certificate],
    purpose: Purpose,
    trusted: list[Certificate],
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
    if (own.not_after - now).total_seconds() < warning_seconds(own.lifetime):
        yield EXPIRES, f"notAfter is {own.not_after:%Y-%m-%d %H:%M} UTC"
    if trusted:
        try:
            verify_chain(chain, Roots(trusted), now, purpose)
        except CertificateRejected as refusal:
            yield REFUSED, str(refusal)
    for host in hosts:
        try:
            verify_host([own], host)
        except CertificateRejected as refusal:
            yield REFUSED, f"subjectAltName: {refusal}"
