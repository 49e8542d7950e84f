"""HTTP endpoints about keys, for users who may read those keys.  Keys are hexadecimal.

/debug/usage?key=&end=             what the keys of a range take, for `ctl du`
/debug/changes?key=&first=&last=   when and by whom a key was changed, for `ctl history --who`
/debug/compacted?key=&end=         what the compacted revision has changed, for `ctl export --since`
"""

import json
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from http import HTTPStatus
from urllib.parse import parse_qsl

import trio

from trioetcd.actors.apply.authors import Authors
from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.backend.buckets import BUMPED_REVISION, META
from trioetcd.actors.backend.errors import DatabaseDamaged
from trioetcd.actors.mvcc.change_feed import Event
from trioetcd.actors.mvcc.ranges import bounds
from trioetcd.actors.mvcc.revision_times import RevisionTimes
from trioetcd.actors.mvcc.rows import NEVER_COMPACTED, parse_row_key
from trioetcd.actors.mvcc.step_limits import Slices
from trioetcd.actors.mvcc.store import Store
from trioetcd.actors.mvcc.usage import KeyUsage
from trioetcd.actors.mvcc.usage_scan import Place, read_slice
from trioetcd.server.api.pages.debug import context_of
from trioetcd.server.api.pages.endpoints import AWAITS_AUTH
from trioetcd.server.api.pipeline.admission import Gate
from trioetcd.server.api.pipeline.clients import Clients
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.server.api.pipeline.sliced_work import in_turns, run_slice
from trioetcd.wire.errors import EtcdError, MemberDiffers
from trioetcd.wire.http import HTTPRequest, HTTPResponse

CATCH_UP_SECONDS = 1.0  # after which a member without a quorum responds from its own state
PAUSE_SECONDS = 0.001  # after each slice of a scan, so that most requests meet none
PAGE_SLICES, PAGE_BYTES = 250, 1 << 20  # of one response about usage
MAX_CHANGES = 500  # in one response about changes
SLICE_CHANGES = 1000  # of the compacted revision, in one step

_SIDES = "inside", "outside"
_TEXT = [(b"content-type", b"text/plain; charset=utf-8"), (b"x-content-type-options", b"nosniff")]


class _Refused(Exception):
    def __init__(self, status: int, cause: object) -> None:
        self.response = HTTPResponse(status, f"{cause}\n".encode(), list(_TEXT))


@dataclass
class KeyPages:
    store: Store
    authors: Authors
    times: RevisionTimes
    permissions: Permissions
    clients: Clients
    gate: Gate
    catch_up: Callable[[], Awaitable[object]]  # raises EtcdError

    async def usage(self, request: HTTPRequest) -> HTTPResponse:
        """A line of JSON about the page, and then a line with the fields of each `KeyUsage`.

        `left` counts the keys from the page's first one on.  `next` has `key` and `first` of the
        next page.
        """
        query = dict(parse_qsl(request.query))
        try:
            key, end = bytes.fromhex(query["key"]), bytes.fromhex(query["end"])
            place, (_, stop) = Place(key, int(query.get("first", 0))), bounds(key, end)
            await self._admit(request, key, end)
            left = self.store.index.count_all(key, stop)
            lines, following = await self._read_page(request, place, stop)
        except KeyError, ValueError:
            return HTTPResponse(400, b"give ?key=HEX&end=HEX\n", list(_TEXT))
        except _Refused as refusal:
            return refusal.response
        engine = self.store.backend.engine
        page = {
            "left": left,
            "next": following and [following.key.hex(), following.revision],
            "size": engine.size(),
            "in_use": engine.size_in_use(),
        }
        return HTTPResponse(200, f"{json.dumps(page)}\n{lines}".encode(), list(_TEXT))

    async def _read_page(
        self, request: HTTPRequest, first: Place, stop: bytes | None
    ) -> tuple[str, Place | None]:
        """The lines of some slices, and where the scan continues.  Raises _Refused."""
        client = self.clients.of(context_of(request))
        pieces: list[str] = []
        place: Place | None = first
        size = 0
        while place is not None and len(pieces) < PAGE_SLICES and size < PAGE_BYTES:
            if pieces:
                await trio.sleep(PAUSE_SECONDS)
            keys, place = await run_slice(partial(self._read_slice, place, stop), client)
            pieces.append("".join([f"{key.hex()} {a} {b} {c}\n" for key, a, b, c in keys]))
            size += len(pieces[-1])
        return "".join(pieces), place

    def _read_slice(self, place: Place, stop: bytes | None) -> tuple[list[KeyUsage], Place | None]:
        self._require_trusted_data()
        try:
            return read_slice(self.store, place, stop)
        except DatabaseDamaged as error:
            raise _Refused(HTTPStatus.SERVICE_UNAVAILABLE, self.gate.unreadable_row()) from error

    async def changes(self, request: HTTPRequest) -> HTTPResponse:
        """The oldest changes of a key from revision `first` to `last`.

        Fields that the member does not know are left out.  A `user` of null is another user than
        the caller, whose name only root may see.
        """
        query = dict(parse_qsl(request.query))
        try:
            key, first, last = bytes.fromhex(query["key"]), int(query["first"]), int(query["last"])
            caller = await self._admit(request, key, b"")
        except KeyError, ValueError:
            return HTTPResponse(400, b"give ?key=HEX&first=REVISION&last=REVISION\n", list(_TEXT))
        except _Refused as refusal:
            return refusal.response
        found = self.store.index.changes(key, first, min(last, self.store.revision), MAX_CHANGES)
        listed = [self._change(revision, caller) for revision, _, _ in found[:MAX_CHANGES]]
        body = json.dumps({"known_since": self.times.known_since, "changes": listed})
        return HTTPResponse(200, f"{body}\n".encode(), [(b"content-type", b"application/json")])

    def _change(self, revision: int, caller: Principal) -> dict[str, object]:
        change: dict[str, object] = {"revision": revision}
        if (time := self.times.time_of_change(revision)) is not None:
            change["time"] = time
        elif self.times.is_before(revision):
            change["was_behind"] = True
        if author := self.authors.of(revision):
            is_shown = author.user in ("", caller.username) or self.permissions.auth.is_root(caller)
            change |= {"user": author.user if is_shown else None, "ended_lease": author.ended_lease}
        return change

    async def compacted(self, request: HTTPRequest) -> HTTPResponse:
        """The compacted revision, and whether it has a change `inside` and `outside` of a range.

        `bumped` says whether a restore has made that revision.
        """
        query = dict(parse_qsl(request.query, keep_blank_values=True))
        try:
            key, end = bytes.fromhex(query["key"]), bytes.fromhex(query["end"])
            await self._admit(request, key, end)
            revision, client = self.store.compact_revision, self.clients.of(context_of(request))
            sides = await in_turns(self._sides_changed(revision, *bounds(key, end)), client)
            is_bumped = revision == self._bumped_revision()
        except KeyError, ValueError:
            return HTTPResponse(400, b"give ?key=HEX&end=HEX\n", list(_TEXT))
        except _Refused as refusal:
            return refusal.response
        changed = {side: side in sides for side in _SIDES}
        body = json.dumps({"revision": revision, **changed, "bumped": is_bumped})
        return HTTPResponse(200, f"{body}\n".encode(), [(b"content-type", b"application/json")])

    def _bumped_revision(self) -> int | None:
        """Raises _Refused."""
        try:
            row = self.store.backend.get(META, BUMPED_REVISION)
        except DatabaseDamaged as error:
            raise _Refused(HTTPStatus.SERVICE_UNAVAILABLE, self.gate.unreadable_row()) from error
        return parse_row_key(row)[0] if row else None

    def _sides_changed(self, revision: int, start: bytes, stop: bytes | None) -> Slices[set[str]]:
        """Those of `_SIDES` on which the compacted revision has a change.  Raises _Refused."""
        sides, sub = set(), 0
        while changes := self._compacted_changes(revision, sub):
            for change in changes:
                is_inside = start <= change.key and (stop is None or change.key < stop)
                sides.add("inside" if is_inside else "outside")
            sub = changes[-1].sub + 1
            yield
        return sides

    def _compacted_changes(self, revision: int, sub: int) -> list[Event]:
        self._require_trusted_data()
        if revision != self.store.compact_revision:
            raise _Refused(HTTPStatus.CONFLICT, "the store was compacted again")
        if revision == NEVER_COMPACTED:
            return []
        try:
            return self.store.events(revision, revision, SLICE_CHANGES, sub)
        except DatabaseDamaged as error:
            raise _Refused(HTTPStatus.SERVICE_UNAVAILABLE, self.gate.unreadable_row()) from error

    async def _admit(self, request: HTTPRequest, key: bytes, end: bytes) -> Principal:
        """Catch up with the cluster, and return the caller.  Raises _Refused."""
        with trio.move_on_after(CATCH_UP_SECONDS), suppress(EtcdError):
            await self.catch_up()
        self._require_trusted_data()
        try:
            return await self.permissions.require_read(context_of(request), key, end)
        except EtcdError as error:
            raise _Refused(HTTPStatus.FORBIDDEN, error) from error

    def _require_trusted_data(self) -> None:
        if self.gate.damage or self.gate.awaits_auth:
            raise _Refused(HTTPStatus.SERVICE_UNAVAILABLE, self.gate.damage or AWAITS_AUTH)
        if self.gate.is_outvoted:
            raise _Refused(HTTPStatus.SERVICE_UNAVAILABLE, MemberDiffers.text)
