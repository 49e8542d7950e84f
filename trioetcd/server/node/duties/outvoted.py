"""What a member does while it is outvoted; `majority.py` decides when that is.

Its keys may be wrong, so nothing may depend on them.  But they may also include acknowledged writes
that the majority lacks, so only an operator may give them up.

- The gate refuses calls for keys, and closes watches.  Clients can still save a snapshot.
- It sends its database to no member, and accepts no other database unless its own is damaged.
- It votes, appends and applies as before, because its log is as good as any other.
- It even campaigns, because it may be the only running voter that has all committed entries.  But
  as a leader it starts none of a leader's duties, and hands over as soon as it can.

The mark is part of the member's `Evidence`, so it outlasts restarts.
"""

from contextlib import suppress
from dataclasses import replace
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.backend.actor import Verify
from trioetcd.actors.kernel import ActorStopped
from trioetcd.server.api.services.maintenance import transfer_leadership
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.support.tasks import background_tasks

if TYPE_CHECKING:
    from trioetcd.actors.raft.actor import Duty
    from trioetcd.server.node.components import Components

REMEDY = (
    "each member may have acknowledged writes that the others lack, so stop the writers and save a "
    "snapshot of every member before you replace any; then run `trioetcd ctl doctor`, and see "
    "`trioetcd manual recovery 'Members with different data'`"
)


class OutvotedMark:
    def __init__(self, parts: Components) -> None:
        self._parts = parts
        self._gate = parts.gate
        if self._gate.is_outvoted:
            self._log()

    def keeps_database(self) -> bool:
        """Whether another member's database must not replace this one's."""
        parts = self._parts
        return self._gate.is_outvoted and parts.rows.applied_index > 0 and not parts.backend.damage

    async def set(self, is_outvoted: bool) -> None:
        """Set or clear the mark.  Raises ActorStopped."""
        parts, identity = self._parts, self._parts.identity_file.identity
        identity.evidence = replace(identity.evidence, is_outvoted=is_outvoted)
        parts.client_refusal.note_evidence()
        self._log()
        if is_outvoted:
            parts.dispatcher.pending.give_up()  # their results would come from this member's keys
            await parts.backend.inbox.send(Verify())  # if damage is the cause, a repair follows
        await parts.identity_file.save()

    def _log(self) -> None:
        if self._gate.is_outvoted:
            text = "this member refuses clients, because its keys differ from the majority's"
            self._parts.log.error(text, remedy=REMEDY)
        else:
            self._parts.log.info("this member has the majority's keys again, and serves clients")

    async def lead(self, duties: list[Duty], term: int) -> None:
        """A leader's duty: run all `duties`, or hand over instead while this member is outvoted."""
        while True:
            is_outvoted = self._gate.is_outvoted
            async with background_tasks() as tasks:
                for duty in [self._hand_over] if is_outvoted else duties:
                    tasks.start_soon(duty, term)
                while self._gate.is_outvoted == is_outvoted:
                    await self._gate.damage_changed.wait()

    async def _hand_over(self, term: int) -> None:
        """Successors are tried at random, because any of them may be outvoted or damaged, too."""
        parts = self._parts
        while True:
            voters = (one.id for one in parts.membership.voters)
            reached = [one for one in voters if parts.links.active_since(one) is not None]
            if reached:
                limit = trio.move_on_after(parts.settings.election_timeout)
                with limit, suppress(EtcdError, ActorStopped):
                    await transfer_leadership(parts.raft, parts.rng.choice(reached), parts.log)
            await trio.sleep(parts.settings.heartbeat_interval)
