"""The heaviest clients of a member, from its /debug/clients, for `top`, `doctor` and the page."""

import json
from dataclasses import dataclass, fields

from trioetcd.cli.ctl.member_http import NEEDS_ROOT, fetch_as_root
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed

PATH = "/debug/clients"


@dataclass(frozen=True)
class ClientStats:
    """What one client has cost a member since the member first saw it."""

    user: str  # empty: the client is a connection
    address: str  # of a user with several connections, the hosts and their shares of the calls
    calls: int
    bytes: int
    used_seconds: float
    waited_seconds: float
    refused: int
    throttled: bool  # lately, for the sake of other clients

    @property
    def key(self) -> str:
        """What identifies the client in a later list."""
        return self.user or self.address

    @property
    def name(self) -> str:
        address = self.address or "a local socket"
        return f"user {self.user} at {address}" if self.user else f"the client at {address}"


async def clients_of(session: Session, endpoint: str) -> list[ClientStats]:
    """Ask a member for its heaviest clients.

    Raises:
        CommandFailed: the member does not list them, or not for this user.
        EtcdError: the log-in has failed.
    """
    page = await fetch_as_root(session, endpoint, PATH)
    if page.status == NEEDS_ROOT:
        raise CommandFailed("only a user with the role root may list clients; see --user")
    try:
        names = [field.name for field in fields(ClientStats)]
        return [ClientStats(*(one[name] for name in names)) for one in json.loads(page.body)]
    except ValueError, KeyError, TypeError:
        raise CommandFailed(f"{PATH} has no list of clients (status {page.status})") from None
