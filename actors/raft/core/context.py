"""What a role may use of its member.  `Raft` implements it, and imports the roles."""

from typing import Protocol

from trioetcd.actors.raft.core.config import Config
from trioetcd.actors.raft.core.configuration import Configuration
from trioetcd.actors.raft.core.forwarder import ProposalForwarder
from trioetcd.actors.raft.core.log import Log
from trioetcd.actors.raft.types import DeclineReason, Message, NodeID, Role, Snapshot


class RoleState(Protocol):
    """The state of the present role."""

    def in_lease(self, now: float) -> bool: ...


class Transitions(Protocol):
    """Changes of the role; see `Terms`."""

    def campaign(self, now: float, *, transfer: bool) -> bool: ...

    def become_follower(self, term: int, leader: NodeID, now: float) -> RoleState: ...

    def become_candidate(self, now: float) -> None: ...

    def become_leader(self, now: float) -> None: ...


class RaftContext(Protocol):
    """The state that all roles share, and their output; `Raft` documents each."""

    id: NodeID
    config: Config
    log: Log
    configuration: Configuration
    term: int
    vote: NodeID
    leader: NodeID
    forwarder: ProposalForwarder
    has_room: bool
    snapshot_room: int

    @property
    def role(self) -> Role: ...

    @property
    def role_state(self) -> RoleState: ...

    @property
    def terms(self) -> Transitions: ...

    @property
    def may_lead(self) -> bool: ...

    @property
    def may_campaign(self) -> bool: ...

    def random_timeout(self) -> float: ...

    def campaign(self, now: float) -> bool: ...

    def step(self, message: Message, now: float) -> None: ...

    def send(self, message: Message) -> None: ...

    def send_after_write(self, message: Message) -> None: ...

    def decline(self, message: Message, why: DeclineReason = ...) -> None: ...

    def answer_read(self, token: int, index: int) -> None: ...

    def restore_snapshot(self, snapshot: Snapshot) -> None: ...

    def restart_log(self, snapshot: Snapshot) -> None: ...

    def abstain(self, reason: str, now: float) -> None: ...
