"""Which process holds a lease, for `ctl locks` and the web page.

trioetcd's clients name their host and process in the `user-agent`.  A member remembers it for the
leases that are granted or renewed through it.  Nothing is stored or replicated, so the keys of
locks stay as etcd's clients know them.
"""

import re
from collections.abc import Callable

from trioetcd.actors.lease.table import LeaseID
from trioetcd.wire.grpc.metadata import Metadata

MIN_PRUNE = 1024  # entries, below which those of ended leases are not looked for
MAX_AGENT_BYTES = 320  # a host's name has 253 at most
_AGENT = re.compile(rb"trioetcd \(([\w.%~-]+); pid (\d{1,10})\)")


class LeaseHolders:
    """Invariant: it has at most twice as many entries as there were leases, or MIN_PRUNE."""

    def __init__(self, exists: Callable[[LeaseID], bool]) -> None:
        self._exists = exists
        self._agents: dict[LeaseID, bytes] = {}
        self._limit = MIN_PRUNE

    def granting(self, lease: LeaseID, metadata: Metadata) -> None:
        if not self._exists(lease):  # else the grant will be refused
            self._agents.pop(lease, None)
            self.renewing(lease, metadata)

    def renewing(self, lease: LeaseID, metadata: Metadata) -> None:
        agent = metadata.get("user-agent", (b"",))[0]
        if not agent.startswith(b"trioetcd (") or len(agent) > MAX_AGENT_BYTES:
            return
        if len(self._agents) >= self._limit:
            self._agents = {one: its for one, its in self._agents.items() if self._exists(one)}
            self._limit = max(MIN_PRUNE, 2 * len(self._agents))
        self._agents[lease] = agent

    def holder(self, lease: LeaseID) -> tuple[str, int] | None:
        """The host and the process id, if the lease exists and they are known."""
        found = _AGENT.fullmatch(self._agents.get(lease, b"")) if self._exists(lease) else None
        return None if found is None else (found[1].decode(), int(found[2]))
