"""Replication state of one follower, as its leader sees it.

    PROBE      where the logs agree is a guess: send one message, then wait for its answer
    REPLICATE  it is known: send ahead of the answers, as far as the window goes
    SNAPSHOT   the entries it needs are compacted: wait until a snapshot has arrived

Source: etcd-io/raft tracker/{progress,inflights,state}.go; Raft thesis §3.5, §10.2.1 (pipelining).
"""

import math
from collections import deque
from enum import IntEnum


class ProgressState(IntEnum):
    PROBE = 0
    REPLICATE = 1
    SNAPSHOT = 2


PROBE, REPLICATE, SNAPSHOT = ProgressState  # members of an enum are slow to look up
NOT_KEPT, IN_TRANSIT = 0.0, math.inf  # values of `Progress.kept_until` that are no time
# Unlike in etcd, a larger probe is repeated without its entries: a megabyte with every heartbeat
# would fill a slow network for minutes.
REPEATED_PROBE_BYTES = 4096


class Inflights:
    """Messages with entries that a follower has not acknowledged yet, oldest first."""

    def __init__(self, max_messages: int, max_bytes: int) -> None:
        self._max_messages = max_messages
        self.max_bytes = max_bytes
        self._sent: deque[tuple[int, int]] = deque()  # (last index, bytes)
        self.size_bytes = 0

    def __len__(self) -> int:
        return len(self._sent)

    @property
    def full(self) -> bool:
        return len(self._sent) >= self._max_messages or self.size_bytes >= self.max_bytes

    def add(self, last_index: int, size_bytes: int) -> None:
        self._sent.append((last_index, size_bytes))
        self.size_bytes += size_bytes

    def free_through(self, index: int) -> None:
        while self._sent and self._sent[0][0] <= index:
            self.size_bytes -= self._sent.popleft()[1]

    def clear(self) -> None:
        self._sent.clear()
        self.size_bytes = 0


class Progress:
    """What one follower has, and what it was sent.

    Invariant: match < next; `inflights` is empty unless the state is REPLICATE.
    """

    __slots__ = (
        "applied",
        "commit",
        "has_room",
        "inflights",
        "is_idle",
        "kept_from",
        "kept_until",
        "makes_quorum",
        "match",
        "needs_append",
        "next",
        "paused",
        "pending_snapshot",
        "probed_next",
        "recent_active",
        "sent_commit",
        "state",
    )

    def __init__(self, next_index: int, inflights: Inflights, *, recent_active: bool) -> None:
        self.state = PROBE
        self.match = 0  # the highest index known to be on the follower's disk
        self.next = next_index  # the index of the next entry to send
        self.commit = 0  # the commit index that the follower has reported
        self.applied = 0  # the applied index in its last response to a heartbeat
        # The highest commit index that it was sent, unless that message was lost
        self.sent_commit = 0
        self.makes_quorum = False  # this follower and the leader are a quorum by themselves
        self.pending_snapshot = 0  # SNAPSHOT: the least index that the snapshot includes
        # The log after `kept_from` is kept for the follower while it receives a snapshot, and for a
        # while after. `kept_until` is IN_TRANSIT during the transfer, and then a time or NOT_KEPT.
        self.kept_from = 0
        self.kept_until = NOT_KEPT
        self.recent_active = recent_active  # has responded since the last quorum check
        self.paused = False  # PROBE: wait for an answer, at the latest one to a heartbeat
        # PROBE: `next` at the last large probe. While `next` is the same, probes have no entries.
        self.probed_next = 0
        self.needs_append = False  # send an APPEND even if it is empty: one may have been lost
        self.has_room = True  # on its disk, by its last answer to a heartbeat
        self.is_idle = False  # by that answer, it would accept entries, and has none to store
        self.inflights = inflights

    @property
    def may_send(self) -> bool:
        return self.state is not SNAPSHOT and not self.paused and self.has_room

    def lacks(self, last_index: int, commit: int) -> bool:
        """Whether there is something to send: entries, a probe, or a commit index."""
        return (
            self.next <= last_index
            or self.needs_append
            or self.state is PROBE
            or (self.sent_commit < commit and self.sent_commit < self.next - 1)
        )

    def sent(self, count: int, size_bytes: int, commit: int) -> None:
        """Record an APPEND with `count` entries and this commit index.

        Source: etcd-io/raft `SentEntries`.
        """
        self.needs_append = False
        told = self.next - 1 + count
        if self.state is PROBE:
            self.paused = True
            if size_bytes > REPEATED_PROBE_BYTES:
                self.probed_next = self.next
        elif count:
            self.next += count
            self.inflights.add(told, size_bytes)
        self.sent_commit = max(self.sent_commit, min(commit, told))

    def acknowledged(self, index: int) -> bool:
        """Record that the follower has all through `index`; returns False if that was known.

        Source: etcd-io/raft `MaybeUpdate`.
        """
        if index <= self.match:
            return False
        self.match = index
        self.next = max(self.next, index + 1)
        self.inflights.free_through(index)
        self.paused = False
        return True

    def rejected(self, index: int, hint: int) -> bool:
        """Record that the follower lacks the entry at `index`; `hint` is the last that may match.

        Returns False if the rejection is outdated. One at or below `match`, or of a probe that is
        not the last one, was sent before something that is known already.
        Source: etcd-io/raft `MaybeDecrTo`.
        """
        if self.state is REPLICATE:
            if index <= self.match:
                return False
            self.become_probe()
            return True
        if self.state is SNAPSHOT or self.next - 1 != index:
            return False
        self.next = max(min(index, hint + 1), self.match + 1)
        self.sent_commit = min(self.sent_commit, self.next - 1)
        self.paused = False
        return True

    def become_probe(self, *, paused: bool = False) -> None:
        if self.state is SNAPSHOT:
            self.next = max(self.match, self.pending_snapshot) + 1
        else:
            self.next = self.match + 1
        self._become(PROBE)
        self.sent_commit = min(self.sent_commit, self.next - 1)
        self.paused = paused

    def become_replicate(self) -> None:
        self._become(REPLICATE)
        self.next = self.match + 1

    def become_snapshot(self, index: int) -> None:
        self._become(SNAPSHOT)
        self.pending_snapshot = self.kept_from = index
        self.kept_until = IN_TRANSIT
        self.next = index + 1
        self.sent_commit = index

    def _become(self, state: ProgressState) -> None:
        self.state = state
        self.paused = self.needs_append = False
        self.pending_snapshot = self.probed_next = 0
        self.inflights.clear()
