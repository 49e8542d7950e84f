"""Repair of a damaged database: the member replaces it by another's, or rebuilds it from its log.

Inbox     none: the backend calls `health_changed`.
Waits on  backend, to quarantine the database; other members, for their copy; the backend's
          executor.
Restarts  no: it fails only when the member cannot repair itself, and has to stop.

1. The member refuses clients, applies nothing and gives up its leadership.  It still votes and
   appends, so the cluster keeps its quorum.
2. The database is renamed.  From then on every startup finds it damaged, and continues here.
3. The other members are asked in turn.  Any of them may respond, also without a leader, if it has
   applied as much as this member's log needs; its snapshot is verified while it is read.  If none
   does, the member makes the snapshot from its own log.  A sole member does that before step 2.
4. Raft records the snapshot and has it installed like a leader's, but keeps the entries after it.
5. Clients are served again when the committed entries are applied.
"""

import math
from collections.abc import Callable
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.raft.types import REPAIR, Message, MessageType, NodeID, Snapshot
from trioetcd.server.integrity.rebuild import CannotRebuild, Rebuilder
from trioetcd.server.peer.protocol import SEND_DATABASE
from trioetcd.wire.errors import EtcdError, Refused, Status
from trioetcd.wire.pb import etcdserverpb

if TYPE_CHECKING:
    from trioetcd.actors.apply.alarms import Alarms
    from trioetcd.actors.backend.actor import BackendActor
    from trioetcd.actors.cluster.membership import Membership
    from trioetcd.actors.kernel import Executor
    from trioetcd.actors.raft.actor import RaftActor
    from trioetcd.actors.raft.core.raft import Raft
    from trioetcd.server.api.pipeline.proposals import Proposals
    from trioetcd.server.healing.client_refusal import ClientRefusal
    from trioetcd.server.peer.links import Links
    from trioetcd.wire.support.log import Log

POLL_SECONDS = 0.05  # between looks at the progress of a repair
FIRST_PAUSE, MAX_PAUSE = 0.1, 5.0  # seconds after all members have failed to send a copy
WARNING_PAUSE = 1.0  # failures before so long a pause are normal: links are still being opened
REBUILD_PAUSE = 60.0  # seconds after a failed rebuild; the disk may have been full
_REPAIRED = "repaired the database; check the disk"


def without_repairs(damage: str) -> str:
    """The message with which a member exits if repairs are turned off."""
    return (
        f"{damage}; --auto-repair is off: restart the member with --auto-repair, or replace the "
        "member if the other members have a leader"
    )


def without_peers(damage: str, error: CannotRebuild) -> str:
    """The message with which a sole member exits if its log cannot replace its database."""
    return (
        f"{damage}; the database cannot be rebuilt from the log ({error}), and this member has no "
        "peers to repair it from: restore a backup, or recover this member's readable data with "
        "`trioetcd util salvage`, either of which can lose the latest writes"
    )


class _NoCopy(Exception):
    """No member has sent its database.  `failures` has a reason for each one that was asked."""

    def __init__(self, failures: dict[str, str]) -> None:
        self.failures = failures


class Repair:
    """Repairs this member's database.  `RepairSource` responds to its requests."""

    def __init__(
        self,
        backend: BackendActor,
        raft: RaftActor,
        core: Raft,
        clients: ClientRefusal,
        links: Links,
        membership: Membership,
        alarms: Alarms,
        proposals: Proposals,
        rebuilder: Rebuilder,
        executor: Executor,
        log: Log,
        *,
        is_enabled: bool,
        give_up_proposals: Callable[[], None],
        on_repaired: Callable[[], None],
    ) -> None:
        self._backend = backend
        self._raft = raft
        self._core = core
        self._clients = clients
        self._links = links
        self._membership = membership
        self._alarms = alarms
        self._proposals = proposals
        self._rebuilder = rebuilder
        self._executor = executor
        self._log = log
        self._is_enabled = is_enabled
        self._give_up_proposals = give_up_proposals
        self._on_repaired = on_repaired
        self._found = trio.Event()
        self._rebuild_at = -math.inf  # the earliest time for another attempt
        self.damage = ""  # from when it is found until clients are served again
        self.repairs = 0  # finished ones
        if backend.damage:
            self.health_changed()

    def health_changed(self) -> None:
        """Stop or resume what depends on the database, in the step that has changed its health."""
        backend = self._backend
        self._raft.state_usable(not backend.damage)
        self.damage = backend.damage or self.damage
        self._clients.note_database(self.damage, backend.is_suspect)
        if backend.damage:
            self._found.set()

    def rebuilt_at_startup(self, damage: str) -> None:
        """Count a repair that has ended before the member was assembled."""
        self.repairs += 1
        self._log.warning(_REPAIRED, error=damage, source="log")

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Repair whenever damage is found.

        Raises:
            DatabaseDamaged: the member has neither peers nor its whole log, or repairs are off.
        """
        task_status.started()
        while True:
            await self._found.wait()
            self._found, began = trio.Event(), trio.current_time()
            self._give_up_proposals()
            await self._replace_database()
            if await self._catch_up():
                self.damage, self.repairs = "", self.repairs + 1
                self.health_changed()
                self._on_repaired()
                self._log.warning(_REPAIRED, took=f"{trio.current_time() - began:.3f}s")
                await self._disarm()

    async def _replace_database(self) -> None:
        """Return once raft has installed another database, which ends `backend.damage`.

        Whenever raft has no database on its way, this offers it a rebuilt one if there is one, and
        otherwise asks the members.  The pause between attempts doubles.
        """
        if not self._is_enabled:
            raise DatabaseDamaged(without_repairs(self.damage))
        self._log.error("repairing the database; clients are refused", error=self.damage)
        rebuilt = None
        if self._membership.members.keys() == {self._core.id}:
            try:
                rebuilt = await self._rebuild()
            except CannotRebuild as error:
                raise DatabaseDamaged(without_peers(self.damage, error)) from error
        await self._backend.quarantine()
        # Each attempt offers raft the `rebuilt` database if there is one, and else asks for a copy.
        # The pause doubles, so its length also tells how long the attempts have failed.
        pause, ask_at = FIRST_PAUSE, trio.current_time()
        while self._backend.damage:
            if self._core.needs_state and trio.current_time() >= ask_at:
                if rebuilt is not None:
                    if self._offer(rebuilt):
                        rebuilt = None
                elif (rebuilt := await self._copy_or_rebuild(pause)) is not None:
                    continue  # offer it without a pause
                ask_at, pause = trio.current_time() + pause, min(2 * pause, MAX_PAUSE)
            await trio.sleep(POLL_SECONDS)

    async def _copy_or_rebuild(self, pause: float) -> Snapshot | None:
        """Ask the members for a copy.  Returns a database that was rebuilt instead, if any."""
        try:
            await self._ask_members()
        except _NoCopy as error:
            if pause >= WARNING_PAUSE:
                return await self._rebuild_or_warn(error.failures)
        return None

    async def _rebuild_or_warn(self, failures: dict[str, str]) -> Snapshot | None:
        """Try the log, which takes longer than a copy; after a failure, only now and then."""
        if trio.current_time() >= self._rebuild_at:
            try:
                return await self._rebuild()
            except CannotRebuild as error:
                self._rebuild_at = trio.current_time() + REBUILD_PAUSE
                self._log.warning("the database cannot be rebuilt from the log", reason=str(error))
        reasons = failures or "no peer has connected to this member"
        self._log.warning("no member has sent its database yet", reasons=reasons, error=self.damage)
        return None

    async def _rebuild(self) -> Snapshot:
        """Build the state after the committed entries on the disk.  Raises CannotRebuild."""
        log, run = self._core.log, self._executor.run
        index = min(log.committed, log.stable)
        self._log.info("rebuilding the database from the log", commit_index=index)
        steps = self._rebuilder.rebuild(self._backend.backend.engine, index, log.term(index) or 0)
        try:
            while (position := await run(next, steps)) is None:
                await trio.lowlevel.checkpoint()
        finally:
            with trio.CancelScope(shield=True):
                await run(steps.close)
        return Snapshot(position)

    def _offer(self, snapshot: Snapshot) -> bool:
        """Hand a rebuilt database to raft, like another member's; False if its inbox is full."""
        own, term = self._core.id, self._core.term
        message = Message(MessageType.SNAPSHOT, own, own, term, context=REPAIR, snapshot=snapshot)
        return self._raft.step((message,))

    async def _ask_members(self) -> None:
        """Ask one member after the other until a database has arrived.  Raises _NoCopy."""
        failures = {}
        links, leader = self._links, self._core.leader
        peers = links.peers_without_replicas
        # The leader comes first, then the connected members, the others, and connected replicas.
        peers.sort(key=lambda one: (one != leader, not links.channel(one)))
        replicas = [one for one in links.peers if one not in peers and links.channel(one)]
        for peer in peers + replicas:
            try:
                await self._ask(peer)
            except EtcdError as error:
                failures[f"{peer:x}"] = str(error)
            else:
                return
            if not self._core.needs_state:
                return  # the leader has sent a snapshot meanwhile
        raise _NoCopy(failures)

    async def _ask(self, peer: NodeID) -> None:
        """Returns when the database has arrived.  Raises EtcdError."""
        link = self._links.link(peer)
        if link is not None and link.etcd_release:
            raise Refused(Status.UNAVAILABLE, "it runs etcd")
        # Not over the link's streams: a member that abstains has none, but may have a database.
        await self._links.call(
            peer, SEND_DATABASE, b"%x %x" % (self._core.id, self._core.log.offset)
        )

    async def _catch_up(self) -> bool:
        """Wait until clients can see nothing older than before.  False: more damage was found."""
        committed = self._core.log.committed
        while not self._found.is_set():
            if self._backend.backend.applied_index >= committed:
                return True
            await trio.sleep(POLL_SECONDS)
        return False

    async def _disarm(self) -> None:
        """Clear this member's CORRUPT alarm: a comparison of hashes may have found it first."""
        if self._alarms.is_raised(self._core.id, etcdserverpb.CORRUPT):
            request = etcdserverpb.AlarmRequest(
                action=etcdserverpb.AlarmRequest.DEACTIVATE,
                memberID=self._core.id,
                alarm=etcdserverpb.CORRUPT,
            )
            try:
                await self._proposals.propose("alarm", request.SerializeToString())
            except EtcdError as refusal:
                self._log.warning("failed to disarm alarm", error=str(refusal))
