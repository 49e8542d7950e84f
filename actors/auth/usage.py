"""Which permissions each user has used, so that `doctor` can tell a loss from a stray attempt.

This is not replicated state: a member knows only the requests that it has checked since it started,
and no request's result depends on it.  Pure.
"""

from collections import defaultdict
from enum import IntEnum
from typing import NamedTuple

from trioetcd.actors.auth.permissions import Bounds, bounds_of
from trioetcd.wire.errors import EtcdError, PermissionDenied

MAX_RANGES = 1000  # that are remembered for each user and action; beyond it, the first is forgotten
EVERYTHING: Bounds = b"", None


class Action(IntEnum):
    READ = 0
    WRITE = 1
    ADMINISTER = 2  # it needs the role root


class Access(NamedTuple):
    """What a request needs."""

    user: str
    action: Action
    key: bytes = b""
    range_end: bytes = b""

    def denial(self) -> PermissionDenied:
        """The error for the request, in which `denied_access` finds this access again."""
        error = PermissionDenied()
        error.__cause__ = _Lacking(self)
        return error


class _Lacking(Exception):
    """The cause of a PermissionDenied, whose own class and text have to stay etcd's."""


def denied_access(error: EtcdError) -> Access | None:
    """What the user has lacked; None for other errors."""
    return error.__cause__.args[0] if isinstance(error.__cause__, _Lacking) else None


class Usage:
    """The ranges of keys that have permitted each user's requests."""

    def __init__(self) -> None:
        self._ranges = defaultdict[tuple[str, Action], dict[Bounds, None]](dict)

    def note(self, user: str, action: Action, permitted: Bounds) -> None:
        ranges = self._ranges[user, action]
        if permitted not in ranges:
            ranges[permitted] = None
            if len(ranges) > MAX_RANGES:
                del ranges[next(iter(ranges))]

    def forget(self, user: str) -> None:
        for action in Action:
            self._ranges.pop((user, action), None)

    def includes(self, access: Access) -> bool:
        """Whether the user has used a permission that would have allowed this access."""
        start, end = bounds_of(access.key, access.range_end)
        return any(
            first <= start and (last is None or (end is not None and end <= last))
            for first, last in self._ranges.get((access.user, access.action), ())
        )
