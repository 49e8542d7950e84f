"""Cluster: a cluster that the page shows, with its client and its cache."""

from collections import OrderedDict
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace

from trioetcd.cli.console import Console
from trioetcd.cli.ctl.command import PROGRAM, Invocation
from trioetcd.cli.ctl.endpoints import endpoints_of
from trioetcd.cli.ctl.flags import GLOBAL, REACHING, with_environment, with_profile
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.pflag import Parsed
from trioetcd.cli.tools.ui.overview import Monitor
from trioetcd.client import Client, KeyValue
from trioetcd.wire.net.network import Network

KEPT_BYTES = 64 << 20  # bytes of cached values, since the page reads a value in pieces


@dataclass
class Cluster:
    """A cluster of the page; `invocation` is the `ui` command with this cluster's flags."""

    name: str
    invocation: Invocation
    client: Client
    monitor: Monitor
    values: Values = field(default_factory=lambda: Values())
    times: dict[int, int] = field(default_factory=dict)  # Unix seconds by revision; 0: unknown

    @property
    def session(self) -> Session:
        return self.invocation.session


async def open_cluster(
    name: str, parsed: Parsed, console: Console, clients: AsyncExitStack, network: Network | None
) -> Cluster:
    """Open a cluster, without a call to it; may ask for a password.

    Raises:
        CommandFailed: flags or files are wrong.
    """
    session = Session(parsed, console, await endpoints_of(parsed, console), clients, network)
    session.check_access()
    session.is_monitor = True
    client = await session.open()
    invocation = Invocation(parsed, PROGRAM, session)
    return Cluster(name, invocation, client, Monitor(invocation, client))


def parsed_of(profile: str, parsed: Parsed, console: Console) -> Parsed:
    """The flags of the command, with those of a profile.  Raises CommandFailed."""
    if parsed.given & {*REACHING}:
        raise CommandFailed(
            "select clusters either with profiles or with connection flags, not both"
        )
    defaults = {name: GLOBAL[name].default for name in REACHING}
    asked = replace(
        parsed,
        values={**parsed.values, **defaults, "profile": profile},
        given=parsed.given | {"profile"},
    )
    environ = {key: text for key, text in console.environ.items() if key != "ETCDCTL_PROFILE"}
    found, left = with_profile(asked, environ)
    return with_environment(found, left)[0]


class Values:
    """Cache of the values that were read last, by key and modification revision."""

    def __init__(self) -> None:
        self._kept: OrderedDict[tuple[bytes, int], KeyValue] = OrderedDict()
        self._bytes = 0

    def get(self, key: bytes, mod_revision: int) -> KeyValue | None:
        found = self._kept.get((key, mod_revision))
        if found is not None:
            self._kept.move_to_end((key, mod_revision))
        return found

    def keep(self, kv: KeyValue) -> None:
        place = kv.key, kv.mod_revision
        if place in self._kept:
            return
        self._kept[place] = kv
        self._bytes += len(kv.value)
        while self._bytes > KEPT_BYTES and len(self._kept) > 1:
            _, oldest = self._kept.popitem(last=False)
            self._bytes -= len(oldest.value)
