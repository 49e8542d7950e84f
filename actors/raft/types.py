"""Values that raft exchanges with its driver, the log on disk and other members.

Pure data; the rules are in `core`. Member ids are uint64 and
never 0. Entries and changes of configuration are stored in etcd's encoding; messages between
members have their own (`codec`).
Source: etcd-io/raft raftpb/raft.proto, raftpb/confchange.go; Raft thesis §3.4 (the RPCs), §4.
"""

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import IntEnum
from operator import itemgetter
from typing import NamedTuple, Protocol

from google.protobuf.message import DecodeError

from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import raftpb

type NodeID = int

NO_NODE: NodeID = 0  # no leader, no vote
FORWARDED = 0  # instead of a proposal's index: a follower has sent the proposal to the leader


class Role(IntEnum):
    FOLLOWER = 0
    PRE_CANDIDATE = 1  # asks whether it could win before it starts an election; thesis §9.6
    CANDIDATE = 2
    LEADER = 3
    ABSTAINER = 4  # may have lost entries or a vote, and takes part in nothing


class EntryType(IntEnum):
    NORMAL = 0
    CONF_CHANGE = 1  # `data` is a ConfChange
    CONF_CHANGE_V2 = 2  # `data` is a ConfChangeV2


class Entry(NamedTuple):
    """One entry of the log. A plain tuple: a busy member makes 100,000 of them per second."""

    type: int  # an EntryType
    term: int
    index: int  # type: ignore[assignment]  # hides tuple.index
    data: bytes


_data_of = itemgetter(3)


def data_bytes(entries: Sequence[Entry]) -> int:
    """Return the size of the entries' data."""
    return sum(map(len, map(_data_of, entries)))


class HardState(NamedTuple):
    """State that must survive a crash along with the entries; thesis §3.8.

    Term and vote are durable before any message that depends on them is sent. The commit index may
    be outdated after a crash: the leader sends it again.
    """

    term: int = 0
    vote: NodeID = NO_NODE
    commit: int = 0


class ConfState(NamedTuple):
    """A configuration as it is stored; raft works with `configuration.Configuration`.

    `voters_outgoing` is empty unless the configuration is joint. Ids ascend.
    """

    voters: tuple[NodeID, ...] = ()
    learners: tuple[NodeID, ...] = ()
    voters_outgoing: tuple[NodeID, ...] = ()
    learners_next: tuple[NodeID, ...] = ()  # voters of the outgoing half that will become learners
    auto_leave: bool = False

    def marshal(self) -> bytes:
        return raftpb.ConfState(**self._asdict()).SerializeToString(deterministic=True)

    @classmethod
    def unmarshal(cls, data: bytes) -> ConfState:
        """Decode a raftpb.ConfState.

        Raises:
            ConfChangeMalformed: the bytes are none.
        """
        state = raftpb.ConfState()
        _parse(state, data)
        return cls(
            tuple(sorted(state.voters)),
            tuple(sorted(state.learners)),
            tuple(sorted(state.voters_outgoing)),
            tuple(sorted(state.learners_next)),
            state.auto_leave,
        )


class SnapshotMetadata(NamedTuple):
    """The last entry that a snapshot includes, and the configuration after it."""

    index: int = 0  # type: ignore[assignment]
    term: int = 0
    conf_state: ConfState = ConfState()


NO_HARD_STATE = HardState()
NO_SNAPSHOT = SnapshotMetadata()


class Snapshot(NamedTuple):
    """A snapshot's metadata and the driver's `data`, which raft does not look at."""

    metadata: SnapshotMetadata
    data: bytes = b""


class MessageType(IntEnum):
    """Kinds of message, and what the fields of `Message` mean in each.

    All kinds share the same few fields, so a field's name fits only some of them.
    Senders: L a leader, C a candidate, F any member that does not lead.
    """

    # L: `entries` follow (`index`, `log_term`), and `commit` is the commit index.
    #   context   NO_REPLY or 0
    #   hint      stays 0: a follower of format version 2 would commit up to it by itself
    APPEND = 1
    # F: the log is durable through `index`, and `commit` is the sender's commit index.
    #   reject    the log lacks the entry at `index`, and may match at (`hint`, `log_term`)
    #   context   stays 0: a leader of format version 2 would expect the sender to commit by itself
    APPEND_REPLY = 2
    # L: keeps followers from campaigning. `commit` is no higher than the receiver has acknowledged.
    #   context   the newest round of reads, or 0
    #   hint      CHECKS_TERM or 0
    #   index     to a replica, the leader's own commit index; otherwise 0
    HEARTBEAT = 3
    # F: returns the heartbeat's `context`. The other fields are unknown to etcd:
    #   commit    the sender's commit index
    #   index     its applied index
    #   log_term  IDLE or 0
    #   reject    it has no disk space for entries
    #   hint      with `reject`: it has room for a snapshot of fewer bytes than this
    HEARTBEAT_REPLY = 4
    SNAPSHOT = 5  # L: `snapshot` instead of compacted entries; `context` may be REPAIR or HEALING
    # In the four kinds for votes, `commit` is the sender's commit index, and `hint` its term.
    VOTE = 6  # C: the log ends at (`index`, `log_term`); `context` may be TRANSFER
    VOTE_REPLY = 7
    PRE_VOTE = 8  # C: the same question for term + 1, which binds no member
    PRE_VOTE_REPLY = 9
    TIMEOUT_NOW = 10  # L: start an election at once (leadership transfer)
    PROPOSE = 11  # F: entries for the leader to append; `context` numbers the message; no term
    READ_INDEX = 12  # F: asks for a read index; `context` is the read's token; see LAST_INDEX
    READ_INDEX_REPLY = 13  # L: `index` is the answer to the read `context`; see LAST_INDEX
    TRANSFER_LEADER = 14  # F: asks to transfer the leadership to member `context`; no term
    PROPOSE_REPLY = 15  # any: the PROPOSE `context` was not appended; `hint` is a DeclineReason
    # F: a PROPOSE that is appended in its `term` or never. A member that does not know this type
    # rejects it as malformed, and etcd is not sent it, so none can append it without that check.
    PROPOSE_IN_TERM = 16


LEADER_MESSAGES = frozenset({MessageType.APPEND, MessageType.HEARTBEAT, MessageType.SNAPSHOT})
PROPOSALS = frozenset({MessageType.PROPOSE, MessageType.PROPOSE_IN_TERM})
TERMLESS = frozenset({MessageType.PROPOSE, MessageType.READ_INDEX, MessageType.TRANSFER_LEADER})


class DeclineReason(IntEnum):
    """Reasons for which a member has not appended the entries of another one."""

    NOT_LEADING = 0  # the sender may propose them again to the next leader
    TOO_MUCH = 1  # as TooManyUncommitted
    NOT_LEGAL = 2  # as ConfChangeRefused


# `context` of an APPEND that only tells a commit index; a rejection is sent all the same
NO_REPLY = 1
# `context` of a VOTE in a leadership transfer, which the leader's lease does not prevent
TRANSFER = 1
# `context` of a SNAPSHOT that a member without a state machine has requested from any other member
REPAIR = 1
# `context` of a SNAPSHOT that an abstaining member has requested; `index` is that member's token
HEALING = 2
# `hint` of a replica's READ_INDEX to a follower, and of the reply, whose `index` is the log's last
LAST_INDEX = 1
# `hint` of a HEARTBEAT whose sender understands PROPOSE_IN_TERM
CHECKS_TERM = 1
# `log_term` of a HEARTBEAT_REPLY whose sender would accept entries, and has none left to store.
# etcd neither sends nor reads it.
IDLE = 1


@dataclass(slots=True)
class Message:
    """One message between two members. It must not be changed after it was handed over.

    The meaning of the fields after `term` depends on the type; `MessageType` lists them.
    """

    type: MessageType
    to: NodeID
    sender: NodeID = NO_NODE
    term: int = 0
    index: int = 0
    log_term: int = 0
    commit: int = 0
    entries: Sequence[Entry] = ()
    reject: bool = False
    hint: int = 0
    context: int = 0
    snapshot: Snapshot | None = None


class ConfChangeMalformed(ValueError):
    """The bytes are no change of configuration."""


class ConfChangeType(IntEnum):
    ADD_NODE = 0  # adds a voter, or makes a learner one
    REMOVE_NODE = 1
    UPDATE_NODE = 2  # changes nothing for raft
    ADD_LEARNER = 3  # adds a learner, or makes a voter one


class ConfChangeTransition(IntEnum):
    AUTO = 0  # a single step for one change, else JOINT_IMPLICIT
    JOINT_IMPLICIT = 1  # through a joint configuration that the leader leaves by itself
    JOINT_EXPLICIT = 2  # through a joint configuration that an empty change leaves


class ConfChangeSingle(NamedTuple):
    type: ConfChangeType
    node_id: NodeID  # 0: no effect, for a change that was refused when it was applied


@dataclass(frozen=True, slots=True)
class ConfChangeV2:
    """Several changes as one step. Without any change it leaves the joint configuration."""

    changes: tuple[ConfChangeSingle, ...] = ()
    transition: ConfChangeTransition = ConfChangeTransition.AUTO
    context: bytes = b""  # for the driver

    entry_type = EntryType.CONF_CHANGE_V2

    @property
    def leaves_joint(self) -> bool:
        return not self.changes and self.transition is ConfChangeTransition.AUTO

    @property
    def enters_joint(self) -> bool:
        return len(self.changes) > 1 or self.transition is not ConfChangeTransition.AUTO

    @property
    def auto_leave(self) -> bool:
        return self.enters_joint and self.transition is not ConfChangeTransition.JOINT_EXPLICIT

    def as_v2(self) -> ConfChangeV2:
        return self

    def marshal(self) -> bytes:
        """Encode as raftpb.ConfChangeV2.

        The empty change has no bytes, so that no size limit refuses it.
        """
        if self == ConfChangeV2():
            return b""
        message = raftpb.ConfChangeV2(
            transition=raftpb.ConfChangeTransition.ValueType(self.transition),
            changes=[
                raftpb.ConfChangeSingle(
                    type=raftpb.ConfChangeType.ValueType(change.type), node_id=change.node_id
                )
                for change in self.changes
            ],
        )
        if self.context:
            message.context = self.context
        return message.SerializeToString(deterministic=True)

    @classmethod
    def unmarshal(cls, data: bytes) -> ConfChangeV2:
        """Decode a raftpb.ConfChangeV2.

        Raises:
            ConfChangeMalformed: the bytes are none.
        """
        message = raftpb.ConfChangeV2()
        _parse(message, data)
        return cls(
            tuple(
                ConfChangeSingle(ConfChangeType(change.type), change.node_id)
                for change in message.changes
            ),
            ConfChangeTransition(message.transition),
            message.context,
        )


@dataclass(frozen=True, slots=True)
class ConfChange:
    """One change, in the form that etcd's members propose."""

    type: ConfChangeType
    node_id: NodeID
    context: bytes = b""  # the member, as etcd's JSON; of a removal, `needed` in hexadecimal
    id: int = 0  # chosen by the proposer, to recognize the entry when it is applied

    entry_type = EntryType.CONF_CHANGE

    @classmethod
    def removal(cls, node_id: NodeID, needed: Iterable[NodeID] = ()) -> ConfChange:
        """A removal that the leader refuses unless one of `needed`, if any, is still a member.

        The condition has no effect once the entry is in the log, so all releases apply it alike.
        """
        return cls(ConfChangeType.REMOVE_NODE, node_id, b" ".join(b"%x" % one for one in needed))

    def holds_for(self, members: Iterable[NodeID]) -> bool:
        """Whether the condition of a `removal` is met."""
        needed = self.context.split() if self.type is ConfChangeType.REMOVE_NODE else ()
        return not needed or any(b"%x" % member in needed for member in members)

    def as_v2(self) -> ConfChangeV2:
        return ConfChangeV2((ConfChangeSingle(self.type, self.node_id),), context=self.context)

    def marshal(self) -> bytes:
        message = raftpb.ConfChange(
            ID=self.id, Type=raftpb.ConfChangeType.ValueType(self.type), NodeID=self.node_id
        )
        if self.context:
            message.Context = self.context
        return message.SerializeToString(deterministic=True)

    @classmethod
    def unmarshal(cls, data: bytes) -> ConfChange:
        """Decode a raftpb.ConfChange.

        Raises:
            ConfChangeMalformed: the bytes are none.
        """
        message = raftpb.ConfChange()
        _parse(message, data)
        return cls(ConfChangeType(message.Type), message.NodeID, message.Context, message.ID)


type AnyConfChange = ConfChange | ConfChangeV2
type AppliedConfChanges = tuple[tuple[int, AnyConfChange], ...]
"""Changes that took effect, each with its log index."""


def conf_change_of(entry: Entry) -> AnyConfChange:
    """Decode the change in an entry whose type is not NORMAL.

    Raises:
        ConfChangeMalformed: the entry holds none.
    """
    if entry.type == EntryType.CONF_CHANGE:
        return ConfChange.unmarshal(entry.data)
    return ConfChangeV2.unmarshal(entry.data)


def _parse(
    message: raftpb.ConfChange | raftpb.ConfChangeV2 | raftpb.ConfState, data: bytes
) -> None:
    try:
        message.ParseFromString(data)
    except DecodeError as error:
        raise ConfChangeMalformed(str(error)) from error


type Result = tuple[int, bytes] | EtcdError
"""Result of an applied entry: the store's revision and the response's body, or the error."""
type Results = list[Result]


class ReplySlot[T_contra](Protocol):
    """Receives the one response that a caller waits for; `kernel.Reply` implements it."""

    @property
    def done(self) -> bool: ...

    def answer(self, value: T_contra, /) -> None: ...

    def refuse(self, error: BaseException, /) -> None: ...
