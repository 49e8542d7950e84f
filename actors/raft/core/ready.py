"""Output of the raft state machine: what the driver must store, send, apply and answer."""

from collections import deque
from dataclasses import dataclass, field
from typing import NamedTuple

from trioetcd.actors.raft.core.log import Log
from trioetcd.actors.raft.core.progress import ProgressState
from trioetcd.actors.raft.types import ConfState, Entry, HardState, Message, NodeID, Role, Snapshot
from trioetcd.wire.support.invariant import invariant


class SoftState(NamedTuple):
    """Term, leader and role, which need not be stored.

    Reads in progress are void when it changes: ask again.
    """

    term: int
    leader: NodeID
    role: Role


class ReadState(NamedTuple):
    """The read with this token may be answered once `index` is applied."""

    token: int
    index: int  # type: ignore[assignment]  # hides tuple.index


class Write(NamedTuple):
    """What to store, in this order: the snapshot's record, the entries, the hard state.

    Writes are made in the order in which they were handed out. Entries replace what the log on disk
    has at and after their first index; a snapshot replaces all of it. A write must be durable
    before `Raft.persisted(receipt)`. One receipt covers all writes before it, and several may be
    under way.
    """

    receipt: int
    snapshot: Snapshot | None
    entries: list[Entry]
    hard_state: HardState | None


@dataclass(slots=True)
class Ready:
    """What to do now.  In any order, or at the same time, unless it says otherwise:

    `write`        store it, then call `Raft.persisted`.  What depends on it (acknowledgements,
                   votes, commits) appears in a later Ready, never in this one.
    `messages`     send them; none waits for `write`.  They may be lost, repeated and reordered.
                   A SNAPSHOT names the least index its receiver needs: send a snapshot of the
                   state machine at that index or a later one, with that one's metadata, and then
                   call `Raft.report_snapshot`, or nothing more is sent to that member.
    `committed`    apply them in order, after those of earlier Readys (and after their snapshot),
                   then call `Raft.applied`.  They are already on disk.  For an entry that is no
                   plain data, `Raft.apply_conf_change` comes before `Raft.applied` of its index.
    `write.snapshot`  must be stored and must also replace the state machine; then call
                   `Raft.applied(snapshot.metadata.index)`.  Nothing is handed out to be applied
                   before that.
    `read_states`  answer these reads once their index is applied.
    `soft`         the new term, leader or role, if one changed: publish it first.
    """

    write: Write | None
    messages: list[Message]
    committed: list[Entry]
    read_states: list[ReadState]
    soft: SoftState | None


@dataclass(frozen=True, slots=True)
class PeerStatus:
    """A member as the leader sees it; indexes as in `progress.Progress`."""

    match: int
    next: int
    state: ProgressState
    active: bool
    paused: bool
    learner: bool
    has_room: bool


@dataclass(frozen=True, slots=True)
class Status:
    """State of a member for metrics and the Status RPC; etcd-io/raft status.go."""

    node_id: NodeID
    term: int
    vote: NodeID
    leader: NodeID
    role: Role
    commit: int
    applied: int
    last_index: int
    first_index: int
    conf_state: ConfState
    transferring_to: NodeID
    peers: dict[NodeID, PeerStatus] = field(default_factory=dict)  # empty unless leading


class _HeldMessages(NamedTuple):
    """Messages that wait for the write with this receipt."""

    receipt: int
    messages: list[Message]


class LogWrites:
    """The writes in flight, and the messages that may be sent only once they are durable.

    No message may depend on state that a crash could undo. Acknowledgements, votes and vote
    requests are therefore held until the newest write at that time is durable. (Vote requests, too:
    a candidate that lost its term in a crash would campaign in that term again, perhaps with a
    shorter log, and count votes that were granted to the longer one.)
    Source: Raft thesis §3.8; etcd-io/raft doc.go and raft.go (msgsAfterAppend).

    Invariant: messages are released in the order in which they were held.
    """

    def __init__(self, hard_state: HardState) -> None:
        self._last: HardState = hard_state  # the hard state that was written last
        self._last_receipt = 0
        self._durable_receipt = 0
        self._unwritten: list[Message] = []  # messages that will be held for the next write
        self._held: deque[_HeldMessages] = deque()

    def send_after_write(self, message: Message) -> None:
        """Hold `message` until everything decided so far is on disk."""
        self._unwritten.append(message)

    def begin(
        self, log: Log, term: int, vote: NodeID, snapshot: Snapshot | None
    ) -> tuple[Write | None, list[Message]]:
        """Return the next write, if there is one, and the held messages that depend on none."""
        last_term, last_vote, last_commit = self._last
        write = None
        voted = term != last_term or vote != last_vote
        # A new commit index alone waits for the next write, unless a change of configuration
        # depends on it.
        has_entries = log.writing_through < log.last_index
        if voted or has_entries or snapshot or log.committed_change > last_commit:
            hard_state = None
            if voted or log.committed != last_commit:
                hard_state = self._last = HardState(term, vote, log.committed)
            self._last_receipt += 1
            entries = log.begin_write(self._last_receipt)
            write = Write(self._last_receipt, snapshot, entries, hard_state)
        free = self._hold() if self._unwritten else []
        return write, free

    def _hold(self) -> list[Message]:
        """Hold the new messages for the newest write, or return them if all writes are durable."""
        messages, self._unwritten = self._unwritten, []
        if self._durable_receipt == self._last_receipt:
            return messages
        self._held.append(_HeldMessages(self._last_receipt, messages))
        return []

    def finish(self, log: Log, receipt: int) -> list[Message]:
        """Record that the writes up to `receipt` are durable; returns the released messages."""
        invariant(receipt <= self._last_receipt, "only what was asked for is written")
        self._durable_receipt = max(self._durable_receipt, receipt)
        log.end_writes(receipt)
        free: list[Message] = []
        while self._held and self._held[0].receipt <= receipt:
            free += self._held.popleft().messages
        return free
