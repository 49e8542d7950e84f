"""Proposals of followers that the leader keeps until it can append them.

They wait while the leadership is passing to another member, or while a change of configuration must
be applied first. Pure.
"""

from __future__ import annotations

from trioetcd.actors.raft.types import Message, data_bytes


class DeferredProposals:
    """PROPOSE messages in order of arrival.

    Invariant: `_bytes` is the size of the entries in all messages.
    """

    def __init__(self, max_bytes: int) -> None:
        self._max_bytes = max_bytes
        self.messages: list[Message] = []
        self._bytes = 0

    def add(self, message: Message) -> bool:
        """Keep a message; returns False if that would exceed the limit.

        A single message may be of any size.
        """
        size = data_bytes(message.entries)
        if self.messages and self._bytes + size > self._max_bytes:
            return False
        self.messages.append(message)
        self._bytes += size
        return True

    def take_all(self) -> list[Message]:
        """Remove all messages and return them in order."""
        messages, self.messages, self._bytes = self.messages, [], 0
        return messages
