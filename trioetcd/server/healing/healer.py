"""Heals a member that abstains: a leader replaces its log and its database by a snapshot.

Inbox     none: raft's role wakes it.
Waits on  raft; wal, to record that the log is incomplete; other members.
Restarts  no: it fails only when the member cannot be healed, and has to stop.

1. The member refuses clients.  Unless its files show that its log is incomplete, it records that.
2. It asks all members who leads, and then the leader to heal it.  If it may have writes that the
   leader lacks, it first saves its database as a snapshot file.
3. The leader checks that the member's peer URL leads to this process, and shuts out earlier ones.
4. The leader commits an entry, and so is confirmed by a quorum without the member.
5. It sends a snapshot that includes this entry.  Raft begins a new log with it, as a follower.

This module repeats step 2 (`requester.py`) until it succeeds.  `source.py` has steps 3 to 5.
The other one of only two voters can never lead without the member, so it heals without a quorum.
docs/internals/recovery.md says why this loses nothing.
"""

import math
from collections.abc import Awaitable, Callable, Iterator
from typing import TYPE_CHECKING

import trio

from trioetcd.server.healing.obstacles import CannotHeal, without_healing
from trioetcd.server.healing.requester import HealingPhase, HealingRequester

if TYPE_CHECKING:
    from trioetcd.actors.raft.actor import RaftActor
    from trioetcd.actors.raft.core.abstainer import Abstainer
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.actors.wal.actor import WalActor
    from trioetcd.server.healing.arbiter import Arbiter
    from trioetcd.server.healing.client_refusal import ClientRefusal
    from trioetcd.server.peer.links import Links
    from trioetcd.wire.support.log import Log

FIRST_PAUSE, MAX_PAUSE = 0.1, 2.0  # seconds between attempts
CONNECT_SECONDS = 3.0  # of pauses for peers to connect, which safety needs; see `HealingPhase`
WARN_SECONDS = 30.0  # between log lines with the same reason for waiting


class Healer:
    """Has this member healed when it abstains, and refuses clients until then."""

    def __init__(
        self,
        raft: RaftActor,
        core: Raft,
        wal: WalActor,
        links: Links,
        arbiter: Arbiter,
        clients: ClientRefusal,
        requester: HealingRequester,
        applied: Callable[[int], Awaitable[None]],
        log: Log,
        *,
        is_enabled: bool,
    ) -> None:
        """`applied(index)` waits until that log index has been applied."""
        self._raft = raft
        self._core = core
        self._wal = wal
        self._links = links
        self._arbiter = arbiter
        self._clients = clients
        self._requester = requester
        self._applied = applied
        self._log = log
        self._is_enabled = is_enabled
        self.reason = ""  # from when the member abstains until clients are served again
        self.healings = 0  # finished ones
        if core.abstainer is not None:
            self._refuse_clients(core.abstainer.reason)

    @property
    def has_unused_copy(self) -> bool:
        """Whether the member has started on an earlier copy of its files, and is not healed yet."""
        return self._requester.has_unused_copy

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Raises CannotHeal."""
        task_status.started()
        core = self._core
        while True:
            await self._raft.wait_abstaining()
            began = trio.current_time()
            while core.abstainer is not None:  # it may abstain again during the installation
                await self._get_healed(core.abstainer)
                await self._applied(core.log.offset)
            await self._arbiter.note_new_log()
            self._refuse_clients("")
            self.healings += 1
            self._requester.note_healed()
            self._log.warning("healed the log", took=f"{trio.current_time() - began:.3f}s")

    def _refuse_clients(self, reason: str, waiting: str = "a leader") -> None:
        """An empty reason ends the refusal."""
        self.reason = reason
        text = reason and f"{reason}; this member abstains, and waits for {waiting}"
        self._clients.note_log(text)

    async def _get_healed(self, abstainer: Abstainer) -> None:
        """Returns when raft has accepted a leader's snapshot."""
        reason = abstainer.reason
        self._refuse_clients(reason)
        await self._wal.abandon_log()
        if not self._is_enabled:
            raise CannotHeal(without_healing(reason))
        self._log.error("the log is incomplete: abstaining until it is healed", error=reason)
        for peer in filter(self._links.channel, self._links.peers):
            self._links.reconnect(peer)  # the streams are refused from now on
        attempts, warned, warned_at = _attempts(), "", -math.inf
        while self._core.abstainer is abstainer:
            phase, pause = next(attempts)
            waiting = await self._requester.attempt(abstainer, phase)
            if waiting and self._core.abstainer is abstainer:
                self._refuse_clients(reason, waiting)
                is_due = waiting != warned or trio.current_time() > warned_at + WARN_SECONDS
                if phase is HealingPhase.CONNECTED and is_due:
                    self._log.warning("the log is not healed yet", waiting_for=waiting)
                    warned, warned_at = waiting, trio.current_time()
            await trio.sleep(pause if waiting else FIRST_PAUSE)


def _attempts() -> Iterator[tuple[HealingPhase, float]]:
    """The phase of each attempt, and the seconds to pause if the attempt fails."""
    pause, paused = FIRST_PAUSE, 0.0
    while True:
        yield HealingPhase.CONNECTING if paused < CONNECT_SECONDS else HealingPhase.CONNECTED, pause
        paused += pause
        pause = min(2 * pause, MAX_PAUSE)
