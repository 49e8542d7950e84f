"""Messages of the raft core, made and found in tests."""

from random import Random

from tests.actors.raft.cluster import Cluster
from trioetcd.actors.raft.core.config import Config
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.types import (
    ConfChange,
    ConfChangeType,
    ConfState,
    Entry,
    HardState,
    Message,
    MessageType,
)

T = 1.0  # Config.election_timeout


def vote(sender: int, *, term: int, index: int = 0, log_term: int = 0, to: int = 1) -> Message:
    return Message(MessageType.VOTE, to, sender, term, index, log_term)


def sent(cluster: Cluster, kind: MessageType, sender: int = 0) -> list[Message]:
    return [m for m in cluster.network if m.type is kind and (not sender or m.sender == sender)]


def give_log(cluster: Cluster, node: int, terms: str, *, commit: int = 0) -> None:
    """Restart `node` with a log of these terms on disk."""
    disk = cluster.members[node].disk
    disk.entries = [
        Entry(0, int(term), i, b"%d/%d" % (int(term), i)) for i, term in enumerate(terms.split(), 1)
    ]
    disk.hard_state = HardState(7, 0, commit)
    cluster.crash(node)
    cluster.restart(node)


def add(node: int) -> ConfChange:
    return ConfChange(ConfChangeType.ADD_NODE, node)


def remove(node: int) -> ConfChange:
    return ConfChange(ConfChangeType.REMOVE_NODE, node)


def step(cluster: Cluster, message: Message) -> None:
    """Hand a message to its receiver, bypassing the network."""
    cluster.act(message.to, lambda raft: raft.step(message, cluster.now))


def led_by_1(voters: int = 3, **settings) -> Cluster:
    """Return a new cluster that has elected member 1."""
    cluster = Cluster(voters, **settings)
    cluster.elect(1)
    return cluster


def led_in_term_8(voters: int = 3, **settings) -> Cluster:
    """Like `led_by_1`, but the term differs from all ids and from the first indexes."""
    cluster = Cluster(voters, **settings)
    give_log(cluster, 1, "")
    cluster.elect(1)
    return cluster


def just_elected(conf_state: ConfState, entries=()) -> Raft:
    """Member 1 on its own, as the leader of term 8 that has not sent or written anything yet."""
    config = Config(node_id=1, pre_vote=False, check_quorum=False)
    raft = Raft.restore(
        config, Random(1), 0, hard_state=HardState(7), entries=entries, conf_state=conf_state
    )
    raft.campaign(0)
    raft.persisted(raft.ready().write.receipt, 0)
    for voter in conf_state.voters:
        raft.step(Message(MessageType.VOTE_REPLY, 1, voter, term=8), 0)
    return raft


def wake(cluster: Cluster, node: int, at: float) -> None:
    """Wake only this member."""
    cluster.now = at
    cluster.act(node, lambda raft: raft.wake(at))


def commit(cluster: Cluster, *datas: bytes) -> int:
    """Propose entries at the leader, deliver all messages, and return the last entry's index."""
    first = cluster.propose(cluster.leader, *datas)
    cluster.settle()
    return first + len(datas) - 1
