"""When a compaction or a defragmentation helps: the rules of `ctl reclaim` and `--auto-reclaim`.

Pure.  A compaction frees pages within the database's file, and a defragmentation returns them.  The
quota counts the whole file.
"""

from typing import NamedTuple

NEARLY_FULL_SHARE = 0.80  # of the quota
FULL_SHARE = 0.90  # of the quota; above it writes soon raise the alarm again
FREE_BYTES, FREE_SHARE = 1 << 20, 0.10  # least free pages that are worth a defragmentation
HISTORY_SHARE = 0.05  # least part of the pages in use that is worth a compaction
FUTILE_HISTORY_SHARE = 2 * HISTORY_SHARE  # likewise, if the database stays nearly full afterwards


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
        # FREE_BYTES could be most of a tiny quota, so a sixteenth of the quota is enough.
        least = min(FREE_BYTES, self.quota // 16) if self.quota else FREE_BYTES
        return self.size - self.in_use > max(least, FREE_SHARE * self.size)

    def is_freed_by_compaction(self, history_share: float) -> bool:
        """Whether to advise an operator to compact.  Old revisions are this share of `in_use`.

        The live keys must fit below FULL_SHARE.  The history must then be worth a compaction, or be
        what takes the pages in use above that limit.
        """
        full = FULL_SHARE * self.quota
        if self.quota and (1 - history_share) * self.in_use > full:
            return False
        return history_share >= HISTORY_SHARE or 0 < full < self.in_use

    def is_filled_by_history(self, history_share: float) -> bool:
        """Whether `--auto-reclaim` compacts a database that it has found nearly full.

        No operator is there to delete keys.  So unlike `is_freed_by_compaction`, this also holds if
        the live keys alone nearly fill the quota, but it then takes more history.
        """
        keys_fit = (1 - history_share) * self.in_use <= NEARLY_FULL_SHARE * self.quota
        return history_share >= (HISTORY_SHARE if keys_fit else FUTILE_HISTORY_SHARE)
