"""Batches of the proposals that a follower sends to its leader."""

from trioetcd.actors.raft.types import (
    NO_NODE,
    Entry,
    EntryType,
    Message,
    MessageType,
    NodeID,
    data_bytes,
)

ANY_TERM = 0  # instead of a term: the leader of any term may append the entries


class ProposalForwarder:
    """Batches a follower's proposals: the newest PROPOSE message grows until it is sent."""

    def __init__(self, token: int, max_bytes: int) -> None:
        """Messages are numbered after `token`, the last number that may have been used.

        A message holds at most `max_bytes` of entries; the next entry begins another one.
        """
        self.token = token  # the number of the newest message
        self.term = ANY_TERM  # to which the newest message is bound
        self._max_bytes = max_bytes
        # The receiver of the newest message, or NO_NODE if that message accepts no more entries.
        self._leader = NO_NODE
        self._entries: list[Entry] = []
        self._bytes = 0

    def add(self, entries: list[Entry], leader: NodeID, term: int = ANY_TERM) -> Message | None:
        """Return a new message with `entries`, or None if they were added to the newest one.

        With a `term`, normal entries are bound to it: no leader of another term appends them. A
        change of configuration travels alone, because the leader accepts or declines whole
        messages.
        """
        is_normal = entries[0].type == EntryType.NORMAL
        size = data_bytes(entries)
        is_alike = is_normal and self._leader == leader and self.term == term
        if is_alike and self._bytes + size <= self._max_bytes:
            self._entries += entries
            self._bytes += size
            return None
        self._leader, self.term = (leader, term) if is_normal else (NO_NODE, ANY_TERM)
        self._entries, self._bytes = entries, size
        self.token += 1
        kind = MessageType.PROPOSE_IN_TERM if self.term else MessageType.PROPOSE
        return Message(kind, leader, term=self.term, entries=entries, context=self.token)

    def sent(self) -> None:
        """Close the newest message: it was sent and accepts no more entries."""
        if self._leader:
            self._leader, self._entries = NO_NODE, []
