"""Revision times: which log index and revision the store had at a moment.  etcd has no such record.

Pure: callers pass the clocks.  Changes are marked on a *steady* clock, which is never set and also
counts the time of a suspend.  The wall clock is only an offset to it, noted whenever it changes.

    10 minutes ago   is measured on the steady clock alone.
    a time of day    is looked up by the wall clock as it was then, and as it is now.  If the two
                     disagree, nothing tells which one was right: the error has both results.

A result never contains a change from after the moment.  Where marks have been thinned out, it may
lack changes from just before it.

A member keeps `RevisionTimes`.  A backup archive stores an `Excerpt` of it with each run of
entries, and `ArchivedTimes` joins the excerpts of all leaders.
"""

from __future__ import annotations

import math
from array import array
from bisect import bisect_left, bisect_right
from collections.abc import Callable, Iterable, Iterator
from itertools import pairwise
from typing import Any, NamedTuple

MAX_MARKS = 100_000  # 2.4 MB; enough for a day of writes in every second
FINE_SECONDS = 0.01  # changes within this time share a mark
FINE_MARKS = 3000  # at least so many of the latest marks stay fine; older ones are one a second
ARCHIVED_PAUSE = 0.1  # seconds without a change, before which an excerpt keeps a fine mark
MAX_SETTINGS = 100
STEP_SECONDS = 0.002  # a larger change of the offset means that the wall clock was set
AGREE_SECONDS = 2.0  # clocks that differ by less agree, and the earlier result counts
SETTLED_SECONDS = 10.0  # an archive doubts a clock that was set so shortly before its end
LINK_SECONDS = 0.1  # members apply an entry within this time of each other
UPLOAD_SECONDS = 10.0  # from the end of an excerpt until its file is stored


class Mark(NamedTuple):
    """From `time` on, the entry at `index` was applied and the store was at `revision`."""

    time: float  # steady seconds
    index: int  # type: ignore[assignment]  # hides tuple.index
    revision: int


class Setting(NamedTuple):
    """From `since` on, the wall clock showed the steady time plus `offset`."""

    since: float
    offset: float


class UnknownTime(Exception):
    """The moment lies before the first mark, or in a gap of an archive."""

    def __init__(self, known_since: float) -> None:
        self.known_since = known_since  # Unix seconds of the next mark


class AmbiguousTime(Exception):
    """Clocks disagree about the moment, and the store changed in between."""

    def __init__(self, revisions: list[int], seconds: float) -> None:
        self.revisions = revisions  # by each clock that leads to one, ascending
        self.seconds = seconds  # between the earliest and the latest moment


class _Timeline:
    """Marks and settings on one steady clock.  Invariant: no column of the marks decreases."""

    def __init__(self) -> None:
        self._times, self._indexes, self._revisions = array("d"), array("q"), array("q")
        self._settings: list[Setting] = []
        self._gaps: set[int] = set()  # positions of marks before which entries are missing

    @property
    def known_since(self) -> float:
        """The Unix time of the first mark."""
        return self.unix_time(self._times[0])

    def unix_time(self, steady: float) -> float:
        """A steady time on the wall clock as it was set last."""
        return steady + self._settings[-1].offset

    def time_of(self, revision: int) -> float:
        """The Unix time of the first mark that includes a revision, or else of the last mark."""
        position = min(bisect_left(self._revisions, revision), len(self._times) - 1)
        return self.unix_time(self._times[position])

    def _mark(self, position: int) -> Mark:
        return Mark(self._times[position], self._indexes[position], self._revisions[position])

    def _append(self, time: float, index: int, revision: int) -> None:
        self._times.append(time)
        self._indexes.append(index)
        self._revisions.append(revision)

    def _shown_at(self, unix_seconds: float) -> Iterator[float]:
        """The steady times at which the wall clock showed a time, or jumped over it."""
        before = math.inf
        for (since, offset), (until, _) in pairwise([*self._settings, (self._times[-1], 0.0)]):
            if since <= unix_seconds - offset < until:
                yield unix_seconds - offset
            elif since + before <= unix_seconds < since + offset:
                yield math.nextafter(since, -math.inf)
            before = offset

    def _agreed(self, moments: list[float]) -> Mark:
        """The mark at a moment, given its steady time by each clock that may be right."""
        following = [bisect_right(self._times, moment) for moment in sorted(moments)]
        known = [self._mark(at - 1) for at in following if at and at not in self._gaps]
        revisions = sorted({mark.revision for mark in known})
        spread = max(moments) - min(moments)
        is_same = len(known) == len(moments) and len(revisions) == 1
        if known and spread > AGREE_SECONDS and not is_same:
            raise AmbiguousTime(revisions, spread)
        if not following[0] or following[0] in self._gaps:
            raise UnknownTime(self.unix_time(self._times[following[0]]))
        return known[0]


class RevisionTimes(_Timeline):
    """The times at which this member applied entries, since it caught up with its cluster."""

    def __init__(
        self, steady_seconds: Callable[[], float], unix_seconds: Callable[[], float], member_id: int
    ) -> None:
        super().__init__()
        self._steady_seconds = steady_seconds
        self._unix_seconds = unix_seconds
        self._member_id = member_id
        self._shared_until = -math.inf  # earlier changes move the last mark
        self._fine_from = 1  # position; the first mark is never thinned out
        self.clock_changes = 0  # how often the wall clock was set
        self.begin(0, 0)

    def note(self, index: int, revision: int) -> None:
        """Record that the entry at `index` has just been applied."""
        now = self._steady_seconds()
        if now < self._shared_until:
            self._times[-1], self._indexes[-1], self._revisions[-1] = now, index, revision
            return
        now = max(self.read_clock(), self._times[-1] if self._times else -math.inf)
        self._append(now, index, revision)
        to_next_second = 1 - self.unix_time(now) % 1  # whole seconds are asked for most
        self._shared_until = now + min(FINE_SECONDS, to_next_second)
        if len(self._times) - self._fine_from >= 2 * FINE_MARKS:
            self._thin_out()

    def begin(self, index: int, revision: int) -> None:
        """Start over: the entries so far were replayed or fetched, long after their time."""
        for column in (self._times, self._indexes, self._revisions):
            del column[:]
        self._shared_until, self._fine_from = -math.inf, 1
        self.note(index, revision)
        self._shared_until = -math.inf
        self._run = f"{self._member_id:x}-{self._times[0]:.6f}-{self.known_since:.6f}"

    def read_clock(self) -> float:
        """Note whether the wall clock was set; returns the steady time."""
        now = self._steady_seconds()
        offset, settings = self._unix_seconds() - now, self._settings
        if settings and abs(offset - settings[-1].offset) <= STEP_SECONDS:
            return now
        self.clock_changes += bool(settings) and abs(offset - settings[-1].offset) > LINK_SECONDS
        for position, earlier in enumerate(settings[:-1], 1):
            if abs(offset - earlier.offset) <= AGREE_SECONDS:  # it is back: it was wrong meanwhile
                del settings[position:]
                break
        if not settings or abs(offset - settings[-1].offset) > STEP_SECONDS:
            settings.append(Setting(now, offset))
        del settings[:-MAX_SETTINGS]
        return now

    def at(self, unix_seconds: float) -> Mark:
        """The mark at a time of day.  Raises UnknownTime, AmbiguousTime."""
        self.read_clock()
        by_present_clock = unix_seconds - self._settings[-1].offset
        return self._agreed([by_present_clock, *self._shown_at(unix_seconds)])

    def ago(self, seconds: float) -> Mark:
        """The mark so long before now.  Raises UnknownTime."""
        return self._agreed([max(self.read_clock(), self._times[-1]) - seconds])

    def excerpt(self, after: int, through: int) -> Excerpt:
        """The times of the applied entries that follow index `after`, up to index `through`."""
        now = self.read_clock()
        start, end = bisect_left(self._indexes, after), bisect_right(self._indexes, through)
        marks = [self._mark(at) for at in self._coarse(start, end, ARCHIVED_PAUSE)]
        began, ended = self._applied_at(after), self._applied_at(through)
        return Excerpt(self._run, after, through, began, ended, now, marks, list(self._settings))

    def _applied_at(self, index: int) -> float | None:
        position = bisect_left(self._indexes, index)
        return self._times[position] if 0 < position < len(self._times) else None

    def _coarse(self, start: int, end: int, pause: float) -> list[int]:
        """Of a range of positions: the last, the last of each second, and those before a pause."""
        times, offset = self._times, self._settings[-1].offset
        return [
            at
            for at in range(start, end)
            if at == end - 1
            or times[at + 1] - times[at] >= pause
            or (times[at + 1] + offset) // 1 != (times[at] + offset) // 1
        ]

    def _thin_out(self) -> None:
        """Keep a mark a second of the older fine ones, and every other one of the distant past."""
        start, end = self._fine_from, self._fine_from + FINE_MARKS
        kept = self._coarse(start, end, math.inf)
        half = (start + len(kept)) // 2 if len(self._times) + FINE_MARKS > MAX_MARKS else 0
        self._fine_from = start + len(kept) - half // 2
        columns: list[array[Any]] = [self._times, self._indexes, self._revisions]
        for column in columns:
            column[start:end] = array(column.typecode, [column[at] for at in kept])
            column[:half] = column[:half:2]


class Excerpt(NamedTuple):
    """The times of a run of entries, on the steady clock of the member that archived them."""

    run: str  # names that clock: the member's id, a dash, and when its record began
    after: int  # log indexes
    through: int
    began: float | None  # when the member applied the entry at `after`; None: before its record
    ended: float | None  # the same for `through`
    taken: float
    marks: list[Mark]
    settings: list[Setting]

    def to_json(self) -> dict[str, Any]:
        return self._asdict()

    @classmethod
    def from_json(cls, fields: dict[str, Any]) -> Excerpt:
        """Raises KeyError or TypeError if `to_json` has not made the fields."""
        marks = [Mark(*mark) for mark in fields["marks"]]
        settings = [Setting(*setting) for setting in fields["settings"]]
        return cls(**{**fields, "marks": marks, "settings": settings})


class ArchivedTimes(_Timeline):
    """The excerpts of successive leaders, on the steady clock of the first.

    Each leader's wall clock may be the right one.  The clock of the archive's storage decides among
    them; without it, a time is known only as far as they agree.
    """

    def __init__(self, excerpts: Iterable[Excerpt], stored_at: float | None = None) -> None:
        """`excerpts` are in log order; `stored_at` is the modification time of the last one's file.

        Raises:
            ValueError: they contain no mark.
        """
        super().__init__()
        self._shifts: dict[str, float] = {}  # by run: from its steady clock to the joined one
        newest: dict[str, Excerpt] = {}  # by run, which knows most about its wall clock
        tenures: list[tuple[float, str]] = []  # since when which run archived
        previous = None
        for excerpt in excerpts:
            start = self._join(excerpt, previous)
            if previous is None or previous.run != excerpt.run:
                tenures.append((start, excerpt.run))
            newest.pop(excerpt.run, None)
            newest[excerpt.run] = previous = excerpt
        if previous is None or not self._times:
            raise ValueError("the archive has no times")
        for (start, run), (end, _) in pairwise([*tenures, (math.inf, "")]):
            self._settings += _during(self._shifted(newest[run]), start, end)
        end = previous.taken + self._shifts[previous.run]
        self._offsets = self._trusted(
            newest.values(), None if stored_at is None else stored_at - end
        )

    def at(self, unix_seconds: float) -> Mark:
        """The mark at a time of day.  Raises UnknownTime, AmbiguousTime."""
        by_each_clock = [unix_seconds - offset for offset in self._offsets]
        return self._agreed([*by_each_clock, *self._shown_at(unix_seconds)])

    def ago(self, seconds: float, unix_now: float) -> Mark:
        """The mark so long before the reader's present.  Raises UnknownTime, AmbiguousTime."""
        return self._agreed([unix_now - offset - seconds for offset in self._offsets])

    def unix_time(self, steady: float) -> float:
        """A steady time on the latest wall clock that is trusted."""
        return steady + self._offsets[-1]

    def _join(self, excerpt: Excerpt, previous: Excerpt | None) -> float:
        """Append an excerpt's marks; returns the time of the first."""
        if excerpt.run not in self._shifts:
            self._shifts[excerpt.run] = self._link(excerpt, previous) if previous else 0.0
        shift, first = self._shifts[excerpt.run], len(self._times)
        if previous is not None and excerpt.after > previous.through:
            self._gaps.add(first)
        for time, index, revision in excerpt.marks:
            if not self._times:
                self._append(time + shift, index, revision)
            elif index > self._indexes[-1]:
                self._append(max(time + shift, self._times[-1]), index, revision)
        return self._times[first] if first < len(self._times) else excerpt.taken + shift

    def _link(self, excerpt: Excerpt, previous: Excerpt) -> float:
        """The shift of a new leader's clock: both have applied one entry at about the same time."""
        shift = self._shifts[previous.run]
        by_wall = shift + excerpt.settings[-1].offset - previous.settings[-1].offset
        if excerpt.after != previous.through or excerpt.began is None or previous.ended is None:
            first = excerpt.marks[0].time if excerpt.marks else excerpt.taken
            return max(by_wall, self._times[-1] - first) if self._times else by_wall
        by_entry = shift + previous.ended - excerpt.began
        return by_wall if abs(by_wall - by_entry) <= LINK_SECONDS else by_entry

    def _shifted(self, excerpt: Excerpt) -> list[Setting]:
        shift = self._shifts[excerpt.run]
        return [Setting(since + shift, offset - shift) for since, offset in excerpt.settings]

    def _trusted(self, newest: Iterable[Excerpt], stored: float | None) -> list[float]:
        """The offsets of the members' clocks; only those that agree with the storage's, if any."""
        offsets: list[float] = []
        for excerpt in {one.run.partition("-")[0]: one for one in newest}.values():
            is_settled = excerpt.taken - excerpt.settings[-1].since > SETTLED_SECONDS
            offsets += [offset for _, offset in self._shifted(excerpt)[-1 if is_settled else -2 :]]
        if stored is None:
            return offsets
        return [one for one in offsets if -AGREE_SECONDS < stored - one < UPLOAD_SECONDS] or offsets


def _during(settings: list[Setting], start: float, end: float) -> list[Setting]:
    """The settings that were in effect from `start` to `end`."""
    first = max(bisect_right(settings, (start, math.inf)) - 1, 0)
    later = [setting for setting in settings[first + 1 :] if setting.since < end]
    return [Setting(start, settings[first].offset), *later]
