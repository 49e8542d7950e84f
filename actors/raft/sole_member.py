"""The short way of a proposal on a leader without other members. Pure.

Its own disk is the quorum, so entries are committed as soon as they are written. One pass appends,
writes, commits and applies them, where `Driver.process_ready` has to ask raft's core after each of
these steps what follows.
"""

from __future__ import annotations

from collections.abc import Callable

from trioetcd.actors.raft.core.leader import Leader
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.interfaces import StableStorage, StateMachine
from trioetcd.actors.raft.proposed_batches import ProposedBatch, ProposedBatches
from trioetcd.actors.raft.proposer import Proposal
from trioetcd.actors.raft.status import RaftStatus


class SoleMember:
    """Takes proposals while nothing else is under way."""

    def __init__(
        self,
        core: Raft,
        status: RaftStatus,
        storage: StableStorage,
        state_machine: StateMachine,
        batches: ProposedBatches,
        clock: Callable[[], float],
    ) -> None:
        self._core = core
        self._status = status
        self._storage = storage
        self._state_machine = state_machine
        self._batches = batches
        self._clock = clock

    @property
    def is_sole(self) -> bool:
        """Whether this member leads and has no others to send anything to."""
        leader = self._core.role_state
        return isinstance(leader, Leader) and not leader.replication.peers

    def propose(self, proposal: Proposal) -> bool:
        """Append entries. Returns False, and has done nothing, if the usual way must be taken.

        Call it between two steps of the driver. The reply may have been given when it returns.
        """
        core, status = self._core, self._status
        log = core.log
        # Reads are open while this member leads as the only voter, and no change of the
        # configuration is on its way; see `ReadIndexes.update_reads_open`.
        if (
            not status.reads_open
            or status.awaits_applied
            or proposal.term is not None
            or not self.is_sole
            or not core.accepts_proposals
            or not log.is_settled(core.config.max_apply_bytes)
        ):
            return False
        now = self._clock()
        term, first, timing = core.term, log.last_index + 1, proposal.timing
        log.append_data(term, proposal.entries)
        batch = ProposedBatch(first, log.last_index, term, proposal.reply, timing)
        write, _ = core.writes.begin(log, log.last_index, term, core.vote, None)
        assert write is not None  # it has the entries
        storage = self._storage
        if not storage.begin_write(write):  # `Driver.persisted` will be called
            self._batches.append(batch, now)
            self._batches.proposed(self._clock())
            return True
        if timing is not None:
            timing.queued, timing.proposed = now, storage.latest[0]
        core.writes.finish(log, write.receipt)
        status.commit_index = log.commit_written()
        self._state_machine.committed(write.entries, [batch])
        storage.end_write()  # if the entries could not be applied in this step
        return True
