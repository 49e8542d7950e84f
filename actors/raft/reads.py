"""Linearizable reads of one member's clients.

Each waits until the leader has named the index that this member must have applied, unless the local
state is known to be current. Pure. The leader's side is in `core/read_rounds.py`.
"""

from collections.abc import Sequence

from trioetcd.actors.raft.core.errors import RaftRefusal
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.actors.raft.types import ReplySlot, Role
from trioetcd.wire.errors import NoLeader

MAX_OPEN_REQUESTS = 256  # requests for a read index; clients of older ones have asked again since


class ReadIndexes:
    """The clients that wait for a read index."""

    def __init__(self, core: Raft, status: RaftStatus) -> None:
        self._core = core
        self._status = status
        self._waiting: dict[int, Sequence[ReplySlot[int]]] = {}  # by raft's token, oldest first
        # Commit index at the last change of voters; local reads stay closed until it is applied.
        self._voters_changed_at = 0

    def ask(self, readers: Sequence[ReplySlot[int]], now: float) -> None:
        """Ask the leader once for all `readers`."""
        try:
            token = self._core.read_index(now)
        except RaftRefusal as refusal:
            for reply in readers:
                reply.refuse(refusal.client_error())
            return
        self._waiting[token] = readers
        if len(self._waiting) > MAX_OPEN_REQUESTS:
            self._refuse(next(iter(self._waiting)))

    def answer(self, token: int, index: int) -> None:
        for reply in self._waiting.pop(token, ()):
            reply.answer(index)

    def give_up(self) -> None:
        """Refuse all waiting readers, since no answer will come.

        The term, the leader or the role has changed. They may ask again once a leader is known.
        """
        self._status.reads_open = False
        for token in list(self._waiting):
            self._refuse(token)

    def _refuse(self, token: int) -> None:
        for reply in self._waiting.pop(token):
            reply.refuse(NoLeader())

    def voters_changed(self) -> None:
        """Close local reads until everything committed so far is applied.

        A voter that was removed may have acknowledged entries up to here; so may a new voter that
        has applied its promotion before this member.
        """
        self._voters_changed_at = self._core.log.committed
        self._status.reads_open = False

    def update_reads_open(self) -> None:
        """Open or close local reads.

        Called after every step. A leader that is the only voter, and has committed an entry in its
        term, has the latest state: no other member can have acknowledged what it has not applied.
        A replica could, so there must be none.
        """
        core, log, status = self._core, self._core.log, self._status
        if len(core.configuration.voters) > 1 and not status.reads_open:
            return  # the usual cluster, in which they are never open
        is_changing = log.committed_change > log.applied
        if status.reads_open and not is_changing:
            return  # another role, or other voters, would have closed them
        # In the next two cases they are closed already, by `give_up` or `voters_changed`.
        if core.role is not Role.LEADER or not core.configuration.is_alone(core.id):
            return
        if any(map(core.configuration.is_replica, core.configuration.learners)):
            return
        status.reads_open = (
            not is_changing
            and log.term(log.applied) == core.term
            and log.applied >= self._voters_changed_at
        )
