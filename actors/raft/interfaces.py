"""Interfaces of the components that raft hands work to. None of their methods may block."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol

from trioetcd.actors.raft.core.ready import Write
from trioetcd.actors.raft.proposed_batches import ProposedBatch
from trioetcd.actors.raft.types import ConfChange, Entry, Message, ReplySlot, Results, Snapshot


class StableStorage(Protocol):
    """Writes that must be durable before other members hear of them; Raft thesis, figure 3.1."""

    @property
    def latest(self) -> tuple[float, float]:
        """Start and end (Trio time) of the latest write that was made durable within `write`."""
        ...

    def write(self, write: Write) -> bool:
        """Store `write`; returns True if it is durable already.

        Otherwise `Driver.persisted` is called later.
        """
        ...

    def begin_write(self, write: Write) -> bool:
        """Do what `write` does, but return while the disk still syncs.

        After True, `end_write` must follow in the same step, before anything shows that depends on
        this write.
        """
        ...

    def end_write(self, receipt: int = 0) -> bool:
        """Wait until what was begun is durable, if something was.

        Returns False if it never will be; this member is about to end then. With the receipt of the
        write that was begun, False may also mean that it takes long: `Driver.persisted` is called
        later.
        """
        ...


class DeclinedProposal(NamedTuple):
    """Proposals of one client that another member was sent and has not appended."""

    proposals: Sequence[bytes | ConfChange]
    reply: ReplySlot[Results]
    since: float  # when they were sent


class StateMachine(Protocol):
    """The replicated state machine of this member."""

    def committed(self, entries: list[Entry], batches: list[ProposedBatch]) -> None:
        """Apply `entries` in order; `batches` are the local proposals that begin among them.

        The last of the entries may belong to a write that was begun and has not ended.
        """
        ...

    def forwarded(
        self,
        token: int,
        proposals: Sequence[bytes | ConfChange],
        term: int,
        reply: ReplySlot[Results],
        now: float,
    ) -> None:
        """Expect entries that were sent to the leader of `term` in its message `token`.

        They will be committed some time, or never.
        """
        ...

    def withdraw(self, token: int) -> list[DeclinedProposal]:
        """Return the proposals of a message that was declined, and forget them."""
        ...

    def give_up_forwarded(self, term: int) -> None:
        """Stop expecting answers about what was sent to leaders up to `term`.

        If such a proposal is not committed when an entry of a later term is applied, its fate is
        unknown.
        """
        ...

    def install(self, snapshot: Snapshot) -> None:
        """Replace the state by the one of a leader's snapshot."""
        ...


class Peers(Protocol):
    """The other members of the cluster."""

    def send(self, messages: list[Message]) -> None: ...
