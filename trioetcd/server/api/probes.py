"""Probes for orchestrators: /livez (restart the member?) and /readyz (send it traffic?).

Every check also has a page below these.  Source: etcd server/etcdserver/api/etcdhttp
(health.go, from 3.5.11 on).
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from urllib.parse import parse_qs

import trio

from trioetcd.actors.apply.alarms import Alarms
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.reads import Reads
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.http import HTTPRequest, HTTPResponse

LIVEZ = ("serializable_read",)
READYZ = ("data_corruption", "serializable_read", "linearizable_read", "non_learner")
_HEADERS = [
    (b"content-type", b"text/plain; charset=utf-8"),
    (b"x-content-type-options", b"nosniff"),
]

Page = Callable[[HTTPRequest], Awaitable[HTTPResponse]]


class Probes:
    """`pages` by path.  `outcomes` counts, by page, check and whether it went well.

    `latest` has the last outcome of each.
    """

    def __init__(
        self, membership: Membership, alarms: Alarms, status: RaftStatus, reads: Reads
    ) -> None:
        self._membership = membership
        self._alarms = alarms
        self._status = status
        self._reads = reads
        self.outcomes: dict[tuple[str, str, bool], int] = {}
        self.latest: dict[tuple[str, str], bool] = {}
        self._checks: Mapping[str, Callable[[], Awaitable[str]]] = {
            "data_corruption": self._corruption,
            "serializable_read": self._local_read,
            "linearizable_read": self._linearizable_read,
            "non_learner": self._non_learner,
        }
        self.pages: dict[str, Page] = {}
        for root, checks in (("livez", LIVEZ), ("readyz", READYZ)):
            self.pages[f"/{root}"] = partial(self._all_but_excluded, root, checks)
            for check in checks:
                self.pages[f"/{root}/{check}"] = partial(self._page, root, (check,))

    async def _all_but_excluded(
        self, root: str, checks: tuple[str, ...], request: HTTPRequest
    ) -> HTTPResponse:
        excluded = parse_qs(request.query).get("exclude", ())
        chosen = tuple(check for check in checks if check not in excluded)
        return await self._page(root, chosen, request)

    async def _page(self, root: str, checks: tuple[str, ...], request: HTTPRequest) -> HTTPResponse:
        """The page: `ok`, or the failed checks; all checks with ?verbose."""
        query = parse_qs(request.query, keep_blank_values=True)
        lines, failed = [], False
        for name in checks:
            complaint = await self._checks[name]()
            lines.append(f"[-]{name} failed: {complaint}\n" if complaint else f"[+]{name} ok\n")
            failed = failed or bool(complaint)
            self.latest[root, name] = not complaint
            outcome = root, name, not complaint
            self.outcomes[outcome] = self.outcomes.get(outcome, 0) + 1
        detail = "".join(lines)
        if failed:
            return HTTPResponse(503, detail.encode() + b"\n", list(_HEADERS))
        shown = detail if "verbose" in query else ""
        return HTTPResponse(200, f"{shown}ok\n".encode(), list(_HEADERS))

    # -- Checks, which return an error message or ""

    async def _corruption(self) -> str:
        await trio.lowlevel.checkpoint()
        return "alarm activated: CORRUPT" if self._alarms.corrupt else ""

    async def _local_read(self) -> str:
        """Always passes: the event loop has run it."""
        await trio.lowlevel.checkpoint()
        return ""

    async def _linearizable_read(self) -> str:
        if not self._status.leader:
            return "etcdserver: no leader"
        try:
            await self._reads.current()
        except EtcdError as refusal:
            return str(refusal)
        return ""

    async def _non_learner(self) -> str:
        await trio.lowlevel.checkpoint()
        me = self._membership.members.get(self._status.node_id)
        return "not supported for learner" if me is not None and me.is_learner else ""
