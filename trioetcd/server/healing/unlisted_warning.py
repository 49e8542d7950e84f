"""The warning about a process that takes part from an unlisted peer URL.

Many cluster managers leave the advertised URL out, so only `IDENTIFY` shows where a member runs.  A
member that is starting, or short of CPU, can miss one such call.  So the warning waits until its
listed URLs have been silent for a while.
"""

from collections import deque
from collections.abc import Mapping
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.decision.processes import takes_part_unlisted
from trioetcd.server.peer.dialing.link_settings import LISTEN_SECONDS

if TYPE_CHECKING:
    from trioetcd.server.healing.inquiries import Inquiries
    from trioetcd.server.healing.self_report import SelfReport
    from trioetcd.wire.support.log import Log

MAX_REMEMBERED = 64  # processes


class UnlistedWarning:
    def __init__(
        self, report: SelfReport, inquiries: Inquiries, log: Log, *, seconds: float
    ) -> None:
        """`seconds` is how long a process may take to respond at its listed URLs."""
        self._report = report
        self._inquiries = inquiries
        self._log = log
        self._seconds = seconds
        self._checked: deque[int] = deque(maxlen=MAX_REMEMBERED)

    def check(
        self, tasks: trio.Nursery, member: NodeID, process: int, fields: Mapping[str, object]
    ) -> None:
        """Look for a process at its member's listed URLs in the background, once per process."""
        if process not in self._checked:
            self._checked.append(process)
            tasks.start_soon(self._warn_unless_found, member, process, fields)

    async def _warn_unless_found(
        self, member: NodeID, process: int, fields: Mapping[str, object]
    ) -> None:
        deadline = trio.current_time() + self._seconds
        is_peer = process != self._report.process
        while listing := self._report.facts().membership.members.get(member):
            found = await self._inquiries.processes_at(member, listing.peer_urls)
            # Another process there means that the peer has restarted, or is refused as a twin.
            if process in found.values() or (found and is_peer):
                return
            if trio.current_time() >= deadline:
                self._log.warning(takes_part_unlisted(listing), **fields)
                return
            await trio.sleep(LISTEN_SECONDS)
