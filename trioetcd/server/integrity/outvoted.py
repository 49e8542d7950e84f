"""What a member does while it is outvoted; `majority.py` decides when that is.

Its keys may be wrong, so nothing may depend on them.  But they may also include acknowledged writes
that the majority lacks, so only an operator may delete them.

- The gate refuses calls for keys, and closes watches.  Clients can still save a snapshot.
- It sends its database to no member.
- It votes, appends and applies as before, because its log is as good as any other.
- If it falls behind the leader's log, it needs the leader's snapshot to help the quorum again.  It
  refuses that until it has saved its own database as a file.  Saving once is enough, because it
  acknowledges no write while it is outvoted.
- It even campaigns, because it may be the only running voter that has all committed entries.  But
  as a leader it starts none of a leader's duties, and hands over as soon as it can.

Being outvoted is part of the member's `Evidence`, so it outlasts restarts.
"""

import random
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, replace

import trio

from trioetcd.actors.backend.actor import BackendActor, Verify
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.kernel import ActorStopped
from trioetcd.actors.raft.actor import Duty, RaftActor
from trioetcd.server.api.pipeline.admission import Gate
from trioetcd.server.api.services.maintenance import transfer_leadership
from trioetcd.server.healing.client_refusal import ClientRefusal
from trioetcd.server.healing.given_up import GivenUpData
from trioetcd.server.healing.identity import IdentityFile
from trioetcd.server.peer.links import Links
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import background_tasks

REMEDY = (
    "each member may have acknowledged writes that the others lack, so stop the writers and save a "
    "snapshot of every member before you replace any; then run `trioetcd ctl doctor`, and see "
    "`trioetcd manual recovery 'Members with different data'`"
)
SAVE_PAUSE_SECONDS = 5.0  # after a failed attempt to save the database


class OutvotedState:
    """Records that this member is outvoted, and saves its database before that is replaced.

    A leader's snapshot is refused until `GivenUpData.save` has written the database to a file,
    once for each time that the member becomes outvoted.

    A damaged database is the exception.  `save` then returns without writing anything, and the
    snapshot is accepted, because the repair keeps the damaged file under another name.
    """

    def __init__(
        self,
        gate: Gate,
        client_refusal: ClientRefusal,
        identity_file: IdentityFile,
        backend: BackendActor,
        given_up: GivenUpData,
        log: Log,
        *,
        give_up_proposals: Callable[[], None],
    ) -> None:
        self._gate = gate
        self._client_refusal = client_refusal
        self._identity_file = identity_file
        self._backend = backend
        self._given_up_data = given_up
        self._log = log
        self._give_up_proposals = give_up_proposals
        self._version = 0  # counts the calls of `set` since the startup
        self._saved_version: int | None = None  # `_version` when the last successful save began
        self._snapshot_offered = trio.Event()
        self.cannot_save = False  # the last save has failed, so the member stays behind the leader
        if self._gate.is_outvoted:
            self._log_state()

    def refuses_snapshot(self) -> bool:
        """Whether a leader's snapshot has to wait for `save_on_demand`, which this starts."""
        if is_unsaved := self._is_unsaved():
            self._snapshot_offered.set()
        return is_unsaved

    def _is_unsaved(self) -> bool:
        backend = self._backend
        has_keys = backend.backend.applied_index > 0 and not backend.damage
        return self._gate.is_outvoted and has_keys and self._saved_version != self._version

    async def save_on_demand(
        self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
    ) -> None:
        """An actor, since a large database takes longer to save than a snapshot's sender waits."""
        task_status.started()
        while True:
            await self._snapshot_offered.wait()
            while self._is_unsaved():
                await self._try_to_save()
            self._snapshot_offered, self.cannot_save = trio.Event(), False

    async def _try_to_save(self) -> None:
        version = self._version
        try:
            await self._given_up_data.save()
        except (EtcdError, OSError) as error:
            if not self.cannot_save:
                text = "this member cannot catch up, because it cannot save its own data"
                self._log.error(text, error=str(error))
            self.cannot_save = True
            await trio.sleep(SAVE_PAUSE_SECONDS)
        else:
            # `save` has skipped a damaged database, which must not count as saved after its repair.
            if not self._backend.damage:
                self._saved_version = version

    async def set(self, is_outvoted: bool) -> None:
        """Record whether this member is outvoted.  Raises ActorStopped."""
        identity = self._identity_file.identity
        identity.evidence = replace(identity.evidence, is_outvoted=is_outvoted)
        self._version += 1
        self._client_refusal.note_evidence()  # copies the evidence to `gate.is_outvoted`
        self._log_state()
        if is_outvoted:
            self._give_up_proposals()  # their results would come from this member's keys
            await self._backend.inbox.send(Verify())  # if damage is the cause, a repair follows
        await self._identity_file.save()

    def _log_state(self) -> None:
        if self._gate.is_outvoted:
            text = "this member refuses clients, because its keys differ from the majority's"
            self._log.error(text, remedy=REMEDY)
        else:
            self._log.info("this member has the majority's keys again, and serves clients")


@dataclass(frozen=True)
class OutvotedHandover:
    """Keeps an outvoted leader from doing a leader's duties."""

    gate: Gate
    raft: RaftActor
    membership: Membership
    links: Links
    rng: random.Random
    log: Log
    election_timeout: float
    heartbeat_interval: float

    async def lead(self, duties: list[Duty], term: int) -> None:
        """A leader's duty: run all `duties`, or hand over instead while this member is outvoted."""
        while True:
            is_outvoted = self.gate.is_outvoted
            async with background_tasks() as tasks:
                for duty in [self._hand_over] if is_outvoted else duties:
                    tasks.start_soon(duty, term)
                while self.gate.is_outvoted == is_outvoted:
                    await self.gate.refusal_changed.wait()

    async def _hand_over(self, term: int) -> None:
        """Successors are tried at random, because any of them may be outvoted or damaged, too."""
        while True:
            voters = (one.id for one in self.membership.voters)
            reached = [one for one in voters if self.links.active_since(one) is not None]
            if reached:
                with trio.move_on_after(self.election_timeout), suppress(EtcdError, ActorStopped):
                    await transfer_leadership(self.raft, self.rng.choice(reached), self.log)
            await trio.sleep(self.heartbeat_interval)
