"""Joins the events of large responses into pieces, which responses with the same events share.

One revision may have any size: the deletion of a prefix, with its previous values.  Watchers of
overlapping ranges each get another part of it, and a copy for each would take gigabytes.  Pure.
"""

from trioetcd.wire.back_pressure.backlog import SHARED_BYTES

PIECE_BYTES = 2 * SHARED_BYTES  # a response has up to one piece of its own at either end


class SharedPieces:
    """The pieces of one batch of changes, each of whose events is encoded once."""

    def __init__(self) -> None:
        # The identity of a piece's first event -> its events, and the piece.
        self._known: dict[int, tuple[list[bytes], bytes]] = {}

    def clear(self) -> None:
        """Forget a batch that was sent."""
        self._known.clear()

    def join(self, events: list[bytes]) -> list[bytes]:
        """Return pieces whose concatenation is that of `events`."""
        pieces, at = [], 0
        while at < len(events):
            joined, piece = self._piece_at(events, at)
            pieces.append(piece)
            at += len(joined)
        return pieces

    def _piece_at(self, events: list[bytes], start: int) -> tuple[list[bytes], bytes]:
        known = self._known.get(id(events[start]))
        if known is not None and known[0] == events[start : start + len(known[0])]:
            return known
        stop, size = start + 1, len(events[start])
        while size < PIECE_BYTES and stop < len(events) and id(events[stop]) not in self._known:
            size += len(events[stop])
            stop += 1
        made = events[start:stop], b"".join(events[start:stop])
        if size >= SHARED_BYTES:
            self._known.setdefault(id(events[start]), made)
        return made
