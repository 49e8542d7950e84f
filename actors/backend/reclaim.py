"""When a compaction or a defragmentation helps: the rules of `ctl reclaim` and `--auto-reclaim`.

Pure.  A compaction frees pages within the database's file, and a defragmentation returns them.  The
quota counts the whole file.
"""

from typing import NamedTuple

NEARLY_FULL_SHARE = 0.80  # of the quota
FULL_SHARE = 0.90  # of the quota; above it writes soon raise the alarm again
FREE_BYTES, FREE_SHARE = 1 << 20, 0.10  # least free pages that are worth a defragmentation
HISTORY_SHARE = 0.05  # least part of the pages in use that is worth a compaction


class DatabaseSize(NamedTuple):
    """The database of one member, in bytes."""

    size: int
    in_use: int
    quota: int  # 0: none, or unknown

    def is_above(self, share: float) -> bool:
        """Whether the file takes more than this share of the quota."""
        return 0 < share * self.quota < self.size

    @property
    def is_fragmented(self) -> bool:
        """Whether a defragmentation frees enough to be worth it."""
        least = min(FREE_BYTES, self.quota // 16) if self.quota else FREE_BYTES
        return self.size - self.in_use > max(least, FREE_SHARE * self.size)

    def is_freed_by_compaction(self, history_share: float) -> bool:
        """Whether it fits without its old revisions, which are this share of `in_use`."""
        full = FULL_SHARE * self.quota
        if self.quota and (1 - history_share) * self.in_use > full:
            return False
        return history_share >= HISTORY_SHARE or 0 < full < self.in_use

    def is_filled_by_history(self, history_share: float) -> bool:
        """Whether old revisions, and not the live keys, are why it is nearly full.

        Unlike `is_freed_by_compaction` it holds before writes stop, for as long as there is much
        history: no operator is there to decide.
        """
        keys_fit = (1 - history_share) * self.in_use <= NEARLY_FULL_SHARE * self.quota
        return history_share >= HISTORY_SHARE * (1 if keys_fit else 2)
