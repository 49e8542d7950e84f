"""What a leader has stored in the archive: the state that shipping and cleaning share."""

from __future__ import annotations

import math
from dataclasses import dataclass, field

from trioetcd.actors.backup.layout import ORIGIN, History, Position
from trioetcd.actors.backup.retention import Retention


@dataclass
class Shipment:
    """The state of the archive during one leadership.

    The cleaner compares it with a listing.  If files are lost or damaged, the cleaner clears
    `snapshot`, and the writer then uploads a new snapshot.
    """

    term: int
    history: History = field(init=False)  # known once `tip` is not ORIGIN
    tip: Position = ORIGIN  # the end of the last file that is stored
    next_tip: Position = ORIGIN  # the end of the file that is being stored
    recent_tips: set[Position] = field(default_factory=set)  # since the last listing began
    snapshot: Position | None = None  # from which the tip can be restored
    uploading: Position | None = None  # of the snapshot that is being uploaded
    retention: Retention | None = None  # once a history is known to be this cluster's
    recorded_at: float = -math.inf  # Trio's time of the last coverage file

    def begin_file(self, end: Position) -> None:
        self.next_tip = end
        self.recent_tips.add(end)

    def continue_at(self, history: History, tip: Position) -> None:
        self.history = history
        self.tip = self.next_tip = tip
        self.recent_tips.add(tip)

    def begin_listing(self) -> None:
        """Forget the tips at which a listing that begins now cannot end."""
        self.recent_tips = {self.tip, self.next_tip}
