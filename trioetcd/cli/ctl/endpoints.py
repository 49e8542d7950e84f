"""Finds the endpoints of a command: from --endpoints, or from a domain's SRV records.

Source: etcd etcdctl/ctlv3/command/global.go (endpointsFromFlagValue), client/pkg/srv/srv.go.
"""

from __future__ import annotations

from trioetcd.cli.console import Console
from trioetcd.cli.errors import CommandFailed, Exit
from trioetcd.cli.pflag import Parsed
from trioetcd.wire.net.network import NetworkError

SERVICES = (("https", "etcd-client-ssl"), ("http", "etcd-client"))


async def endpoints_of(parsed: Parsed, console: Console) -> tuple[str, ...]:
    """The endpoints for these flags.  Raises CommandFailed if the domain has no records."""
    domain = parsed.text("discovery-srv")
    if domain:
        found = await _discovered(parsed, domain, console)
    else:
        named = (word.strip() for word in parsed.words("endpoints"))
        # Lists that scripts make may end with a comma.
        found = tuple(word for word in named if word)
    if not found:
        raise CommandFailed("etcdclient: no available endpoints", Exit.BAD_CONNECTION)
    return found


async def _discovered(parsed: Parsed, domain: str, console: Console) -> tuple[str, ...]:
    """The endpoints of a domain.

    etcdctl falls back to --endpoints if none of them is secure enough; trioetcd does not.
    """
    # Imported late, because few commands need a resolver.
    from trioetcd.wire.net.dns import NameNotFound, SystemNameService

    names = SystemNameService()
    suffix = parsed.text("discovery-srv-name")
    found: list[str] = []
    failures: list[str] = []
    for scheme, service in SERVICES:
        service = f"{service}-{suffix}" if suffix else service
        try:
            targets = await names.services(f"_{service}._tcp.{domain}")
        except (NameNotFound, NetworkError) as error:
            failures.append(str(error))
            continue
        found += [f"{scheme}://{target.host}:{target.port}" for target in targets]
    if len(failures) == len(SERVICES):
        raise CommandFailed(f"dns lookup errors: {' and '.join(failures)}")
    if parsed.is_on("insecure-discovery"):
        return tuple(found)
    for endpoint in found:
        if not endpoint.startswith("https://"):
            console.complain(f'ignoring discovered insecure endpoint "{endpoint}"')
    return tuple(one for one in found if one.startswith("https://"))
