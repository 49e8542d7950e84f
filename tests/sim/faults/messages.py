"""Features that deliver messages which Raft must tolerate, but which real links rarely produce."""

from collections import defaultdict, deque
from dataclasses import replace
from functools import partial
from typing import cast

import trio

from tests.sim.cluster import Cluster
from tests.sim.feature import Feature, Settings
from trioetcd.actors.raft.core.election import ELECTION_MESSAGES
from trioetcd.actors.raft.core.follower import Follower
from trioetcd.actors.raft.core.leader import Leader
from trioetcd.actors.raft.core.raft import Raft
from trioetcd.actors.raft.types import Message, MessageType, Snapshot, SnapshotMetadata
from trioetcd.server.peer.links import Links


class OldMessages(Feature):
    """Raft's messages arrive again, and out of order.  A use is a repeated message.

    Real connections reorder messages only when one replaces another, which is too rare here.
    """

    chance, voters = 0.3, 3
    SHARE, KEPT = 0.2, 12  # of the messages that are followed by one of so many earlier ones
    KINDS = ELECTION_MESSAGES | {
        MessageType.APPEND,
        MessageType.APPEND_REPLY,
        MessageType.HEARTBEAT,
        MessageType.HEARTBEAT_REPLY,
    }

    def configure(self, members: Settings) -> Settings:
        send, sent = Links.send, defaultdict(partial(deque, maxlen=self.KEPT))

        def send_and_repeat(links: Links, messages: list[Message]) -> None:
            send(links, messages)
            for message in messages:
                if message.type in self.KINDS:
                    earlier = sent[links, message.to]
                    earlier.append(message)
                    if self._rng.random() < self.SHARE:
                        send(links, [self._rng.choice(earlier)])
                        self.uses += 1

        self._patch(Links, "send", send_and_repeat)
        return members


class NeedlessMessages(Feature):
    """Followers receive appends and snapshots of what they have already.  A use is such a message.

    A leader may send these at any time, and does so when it is mistaken about a follower's log.
    Here they arrive when a wrong reaction does harm: while the log has uncommitted entries.
    """

    chance, voters = 0.3, 3

    def configure(self, members: Settings) -> Settings:
        step = Follower.step

        def step_after_needless(follower: Follower, message: Message, now: float) -> None:
            is_from_leader = message.type in (MessageType.APPEND, MessageType.HEARTBEAT)
            if is_from_leader and (needless := self._choose(follower._raft, message)):
                step(follower, needless, now)
                self.uses += 1
            step(follower, message, now)

        self._patch(Follower, "step", step_after_needless)
        return members

    def _choose(self, raft: Raft, real: Message) -> Message | None:
        log = raft.log
        from_leader = partial(Message, to=raft.id, sender=real.sender, term=real.term)
        if log.committed < real.commit < log.last_index and log.term(real.commit) == real.term:
            # The snapshot needs no file, because the follower must prefer its longer log.
            metadata = SnapshotMetadata(real.commit, real.term, raft.configuration.conf_state())
            return from_leader(MessageType.SNAPSHOT, snapshot=Snapshot(metadata))
        if log.offset < log.committed < log.last_index and log.last_term < real.term:
            # The last entries are from an earlier leader, and this leader may lack them.
            index = self._rng.randrange(log.offset, log.committed)
            return from_leader(MessageType.APPEND, index=index, log_term=log.term(index))
        return None


class LateProposals(Feature):
    """Proposals that are bound to a term reach the leader of a later one.  A use is such a message.

    A real link does that only if its member is elected again while a proposal waits.  These are
    copies without a number, so their proposers are not told that they were declined.
    """

    chance, voters = 0.3, 3
    KEPT = 12

    def configure(self, members: Settings) -> Settings:
        sent: deque[Message] = deque(maxlen=self.KEPT)

        def keep(links: Links, messages: list[Message]) -> None:
            sent.extend(one for one in messages if one.type is MessageType.PROPOSE_IN_TERM)

        def deliver(leader: Leader, message: Message, now: float) -> None:
            raft = cast(Raft, leader._raft)
            while sent and sent[0].term < raft.leading_term:
                raft.step(replace(sent.popleft(), to=raft.id, context=0), now)
                self.uses += 1

        self._after(Links, "send", keep)
        self._after(Leader, "step", deliver)
        return members


class FalseExits(Feature):
    """Followers are told that their living leader has exited.  A use is such a report.

    A report may cost an election, but no write and no read.  It is most dangerous while another
    fault hides the election from the leader.
    """

    chance, voters = 0.25, 3
    MEAN_SECONDS, SHARE = 1.0, 0.8  # between two rounds of reports, and of the members in each

    async def work(self, cluster: Cluster) -> None:
        while True:
            await trio.sleep(self._rng.expovariate(1 / self.MEAN_SECONDS))
            for member in cluster.serving:
                raft = member.node.parts.raft
                is_following = raft.status.leader and not raft.status.is_leader
                if is_following and self._rng.random() < self.SHARE:
                    cluster.trace.note(member.name, "is told that its leader has exited")
                    raft.exited(raft.status.leader)
                    self.uses += 1
