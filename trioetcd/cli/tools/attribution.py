"""When and by whom a key was changed, as far as the members know it.

Each member remembers what it has applied since its startup, so all endpoints are asked until
nothing is unknown.  Whatever stays unknown has a reason.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from http import HTTPStatus
from typing import Any

from trioetcd.cli.ctl.member_http import UserPages
from trioetcd.cli.ctl.session import Session, error_text
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.moments import format_time
from trioetcd.wire.errors import EtcdError

ASKED_REVISIONS = 500  # at a time; members return no more

NO_AUTH = "authentication was off"
HIDDEN = "only root sees the names of other users"
EXPIRED = "the lease expired, or root revoked it"
EXPIRED_OR_HIDDEN = "the lease expired, or a user revoked it whose name only root sees"


@dataclass(frozen=True)
class Attribution:
    """The time and the author of one change.  Each is either known, or has a reason why not."""

    time: float | None = None  # Unix seconds
    why_no_time: str = ""
    user: str | None = None
    why_no_user: str = ""
    ended_lease: int | None = None  # whose end has deleted the key; 0: none; None: unknown

    @classmethod
    def unknown(cls, why: str) -> Attribution:
        return cls(why_no_time=why, why_no_user=why)

    @property
    def knows_author(self) -> bool:
        """Whether a source has told the author.  `user` may still be hidden, or there was none."""
        return self.ended_lease is not None

    @property
    def is_complete(self) -> bool:
        """Whether no other source can add anything."""
        return self.time is not None and self.knows_author

    def with_time(self, time: float | None, why_not: str) -> Attribution:
        return replace(self, time=time, why_no_time=why_not if time is None else "")

    def with_author(self, user: str | None, ended_lease: int) -> Attribution:
        """`user` is None if it is hidden, and empty if there was none."""
        why = HIDDEN if user is None else "" if user else NO_AUTH
        if ended_lease and user == "root":  # in whose name a leader revokes expired leases
            why = EXPIRED
        elif ended_lease and user is None:  # the hidden name may be root
            why = EXPIRED_OR_HIDDEN
        return replace(self, user=None if why else user, why_no_user=why, ended_lease=ended_lease)

    def completed_by(self, other: Attribution) -> Attribution:
        """This one, with what only the other one knows."""
        found = self
        if self.time is None and other.time is not None:
            found = found.with_time(other.time, "")
        if other.knows_author and not self.knows_author:
            return replace(other, time=found.time, why_no_time=found.why_no_time)
        return found

    def to_json(self) -> dict[str, Any]:
        return {
            "time": None if self.time is None else format_time(self.time),
            "time_unknown": self.why_no_time or None,
            "user": self.user,
            "user_unknown": self.why_no_user or None,
            "lease_ended": None if self.ended_lease is None else bool(self.ended_lease),
            "ended_lease": f"{self.ended_lease:x}" if self.ended_lease else None,
        }


async def attributions(
    session: Session, key: bytes, revisions: Sequence[int]
) -> dict[int, Attribution]:
    """The attribution of each of these revisions of a key, which have to be consecutive ones."""
    found: dict[int, Attribution] = {}
    failures: list[str] = []
    for endpoint in session.endpoints:
        if all(revision in found and found[revision].is_complete for revision in revisions):
            break
        try:
            told = await _ask_member(session, UserPages(session, endpoint), key, revisions)
        except (CommandFailed, EtcdError) as error:
            failures.append(error_text(error) if isinstance(error, EtcdError) else error.text)
            continue
        for revision, one in told.items():
            found[revision] = found.get(revision, one).completed_by(one)
    why = "; ".join(failures) or "the members have compacted this revision, or not applied it yet"
    return {revision: found.get(revision, Attribution.unknown(why)) for revision in revisions}


async def _ask_member(
    session: Session, pages: UserPages, key: bytes, revisions: Sequence[int]
) -> dict[int, Attribution]:
    """Raises CommandFailed with the reason why this member cannot tell, or EtcdError."""
    found = {}
    for at in range(0, len(revisions), ASKED_REVISIONS):
        some = revisions[at : at + ASKED_REVISIONS]
        page = await pages.fetch(f"/debug/changes?key={key.hex()}&first={some[0]}&last={some[-1]}")
        if page.status == HTTPStatus.NOT_FOUND:
            raise CommandFailed(f"{pages.endpoint} is etcd or a proxy, which does not record this")
        if page.status != HTTPStatus.OK:
            raise CommandFailed(f"{pages.endpoint}: HTTP {page.status} {page.text.strip()}")
        told = json.loads(page.body)
        for change in told["changes"]:
            found[change["revision"]] = _attribution(change, told["known_since"])
    return found


def _attribution(change: Mapping[str, Any], known_since: float) -> Attribution:
    """See `server/api/pages/key_pages.py` for the fields."""
    older = (
        f"the member's record begins at {format_time(known_since)}, when it started or received a "
        "snapshot; --from reads older changes from a backup"
    )
    why = "the member was behind its cluster at that time" if "was_behind" in change else older
    found = Attribution.unknown(older).with_time(change.get("time"), why)
    return found.with_author(change["user"], change["ended_lease"]) if "user" in change else found
