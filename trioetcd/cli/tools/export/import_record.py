"""The record by which `import` tells the keys that it has written from the target's own keys.

A key comes from an import if it was last changed in a revision of an import.  So the record of a
prefix is a set of the target's revisions, stored as ranges.  When in doubt, the record omits a
revision: the next import then asks for --force, and loses nothing.
"""

from bisect import bisect_left, bisect_right
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress
from functools import partial

MAX_RANGES = 10_000  # so that the record fits into one request; the oldest are dropped
MANY_RANGES = 100  # more are worth a look at all keys, after which most ranges can be joined
type Range = tuple[int, int]  # the first and the last revision


class ImportRecord:
    """The revisions in which the keys under a prefix were imported.  Pure.

    It begins with the stored ranges of earlier imports.  The running import notes its writes, and
    the keys that it skips because they are equal.  Those count as imported only after `review`.
    """

    def __init__(self, prefix: bytes, ranges: Iterable[Range] = ()) -> None:
        self.prefix = prefix
        self._ranges = sorted(ranges)
        self._written: set[int] = set()  # by this import
        self._equal = Counter[int]()  # other keys that equal the file's, by their revision

    @classmethod
    def decode(cls, prefix: bytes, value: bytes) -> ImportRecord:
        """A damaged record is empty."""
        with suppress(ValueError):
            pairs = (word.split(b"-") for word in value.split())
            return cls(prefix, [(int(first), int(last)) for first, last in pairs])
        return cls(prefix)

    def encode(self) -> bytes:
        return b" ".join(b"%d-%d" % one for one in self._joined()[-MAX_RANGES:])

    @property
    def claims_all_older_keys(self) -> bool:
        """Whether it begins at revision 1, and so claims keys that no import may have written.

        Release 0.8 began a record in this way if an earlier release had imported the prefix.
        """
        return bool(self._ranges) and self._ranges[0][0] == 1

    def since(self, revision: int, *, adding: Iterable[Range]) -> ImportRecord:
        """The record without the revisions before this one, and with further ranges."""
        kept = [(max(first, revision), last) for first, last in self._ranges if last >= revision]
        return ImportRecord(self.prefix, ImportRecord(self.prefix, [*kept, *adding])._joined())

    def has(self, key: bytes, revision: int) -> bool:
        """Whether a key that was last changed in this revision comes from an import."""
        place = bisect_right(self._ranges, revision, key=lambda one: one[0])
        is_recorded = place > 0 and revision <= self._ranges[place - 1][1]
        return revision in self._written or (is_recorded and key.startswith(self.prefix))

    def note_write(self, revision: int) -> None:
        self._written.add(revision)

    def note_equal(self, revision: int) -> None:
        """Note a key that the record lacks, and that needs no write since it equals the file's."""
        self._equal[revision] += 1

    @property
    def needs_review(self) -> bool:
        return bool(self._equal) or len(self._joined()) > MANY_RANGES

    def review(self, others: Counter[int]) -> None:
        """Adopt the equal keys, and join the ranges between which no other key was last changed.

        `others` counts, by revision, the keys under the prefix that the record lacks.  A revision
        is adopted only if all of its keys are equal, since one transaction can write several.
        """
        foreign = others - self._equal  # the revisions that keep a key of another program
        self._written.update(self._equal.keys() - foreign.keys())
        self._ranges = self._joined(partial(_is_free, sorted(foreign)))
        self._written.clear()
        self._equal.clear()

    def _joined(self, may_bridge: Callable[[int, int], bool] = lambda *_: False) -> list[Range]:
        """All ranges, joined where they touch, or where `may_bridge` allows it for the gap."""
        joined: list[Range] = []
        for first, last in sorted([*self._ranges, *((one, one) for one in self._written)]):
            if joined and (first <= joined[-1][1] + 1 or may_bridge(joined[-1][1], first)):
                joined[-1] = joined[-1][0], max(last, joined[-1][1])
            else:
                joined.append((first, last))
        return joined


def _is_free(foreign: list[int], after: int, before: int) -> bool:
    """Whether no foreign revision lies between two others."""
    return bisect_right(foreign, after) == bisect_left(foreign, before)
