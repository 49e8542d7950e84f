"""HTTP endpoints of the client and peer ports: version, health, metrics, and debugging.

Source: etcd server/etcdserver/api/etcdhttp (version.go, health.go).
"""

import json
from collections.abc import Awaitable, Callable, Mapping
from functools import partial
from urllib.parse import parse_qs

import trio

from trioetcd.actors.apply.alarms import Alarms
from trioetcd.actors.cluster.membership import Membership
from trioetcd.actors.cluster.versions import storage_version_of
from trioetcd.actors.kernel import TreeNode
from trioetcd.actors.raft.status import RaftStatus
from trioetcd.server.api.pages.peer_check import PeerCheck
from trioetcd.server.api.pipeline.admission import Gate
from trioetcd.server.api.pipeline.reads import Reads
from trioetcd.wire.errors import ClusterUnprotected, EtcdError, MemberDiffers, MemberDiskFull
from trioetcd.wire.http import HTTPRequest, HTTPResponse, not_found
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.pb.pool import word_of
from trioetcd.wire.support.log import Log

_JSON = [(b"content-type", b"application/json")]
_TEXT = [(b"content-type", b"text/plain; charset=utf-8")]
_NO_SNIFFING = (b"x-content-type-options", b"nosniff")


type Page = Callable[[HTTPRequest], Awaitable[HTTPResponse]]


def made_late(make: Callable[[], Page]) -> Page:
    """An endpoint that is created, and its module imported, for its first request."""
    made: list[Page] = []

    async def answer(request: HTTPRequest) -> HTTPResponse:
        if not made:
            made.append(make())
        return await made[0](request)

    return answer


class Pages:
    """Routes a request to the endpoint for its path."""

    def __init__(self, pages: dict[str, Page]) -> None:
        self.pages = pages

    def add(self, path: str, page: Page) -> None:
        self.pages[path] = page

    async def handle(self, request: HTTPRequest) -> HTTPResponse:
        page = self.pages.get(request.path)
        if page is None:
            return await not_found(request)
        if request.method not in ("GET", "HEAD"):
            headers = [(b"allow", b"GET"), *_TEXT, _NO_SNIFFING]
            return HTTPResponse(405, b"Method Not Allowed\n", headers)
        return await page(request)


MONITORING = ("/metrics", "/health", "/livez", "/readyz")  # and the paths below them
AWAITS_AUTH = "the new cluster has not enabled authentication yet"


class ClientPages(Pages):
    """The endpoints of the client port."""

    def __init__(
        self,
        tree: TreeNode,
        membership: Membership,
        alarms: Alarms,
        status: RaftStatus,
        reads: Reads,
        gate: Gate,
        peers: PeerCheck,
        why_left_out: Callable[[], str],
        log: Log,
    ) -> None:
        """`why_left_out` says why the peers refuse this member, if it knows that they do."""
        self._gate = gate
        self._why_left_out = why_left_out
        self._log = log
        self._tree = tree
        self._membership = membership
        self._alarms = alarms
        self._status = status
        self._reads = reads
        self.healthy = self.unhealthy = 0  # counts of /health responses
        self.probes = Probes(membership, alarms, status, reads, gate, peers)
        super().__init__(
            {
                "/version": self.version,
                "/health": self.health,
                "/debug/actors": self.actors,
                **self.probes.pages,
            }
        )

    def monitoring(self) -> Pages:
        """The endpoints of `--listen-metrics-urls`: metrics and health, without debugging."""
        chosen = {path: page for path, page in self.pages.items() if _root(path) in MONITORING}
        return Pages(chosen)

    async def version(self, request: HTTPRequest) -> HTTPResponse:
        return version_page(self._membership)

    async def health(self, request: HTTPRequest) -> HTTPResponse:
        """Whether this member is healthy, with the reason if it is not."""
        query = parse_qs(request.query)
        serializable = query.get("serializable") == ["true"]
        reason = await self._unhealthy_reason(set(query.get("exclude", ())), serializable)
        shown = {"health": "false" if reason else "true", "reason": reason}
        body = json.dumps(shown, separators=(",", ":")).encode()
        if reason:
            self.unhealthy += 1
            self._log.warning("/health error", output=body.decode(), status_code=503)
            return HTTPResponse(503, body + b"\n", [*_TEXT, _NO_SNIFFING])
        self.healthy += 1
        return HTTPResponse(200, body, list(_TEXT))  # the content type that Go detects

    async def _unhealthy_reason(self, excluded: set[str], serializable: bool) -> str:
        if self._gate.damage:
            return self._gate.damage
        for row in self._alarms.get():
            alarm = etcdserverpb.AlarmMember.FromString(row)
            kind = word_of(etcdserverpb.AlarmType.DESCRIPTOR, alarm.alarm)
            if kind not in excluded:
                text = f"memberID:{alarm.memberID} alarm:{kind} "
                self._log.warning("serving /health false due to an alarm", alarm=text)
                return f"ALARM {kind}"
        if serializable:
            return ""  # a liveness probe, and a restart would not help the members below
        if self._gate.is_outvoted:
            return MemberDiffers.text
        if self._gate.is_aside:
            return MemberDiskFull.text
        if not self._status.leader:
            self._log.warning("serving /health false; no leader")
            return f"RAFT NO LEADER: {why}" if (why := self._why_left_out()) else "RAFT NO LEADER"
        try:
            await self._reads.current()
        except EtcdError as refusal:
            self._log.warning("serving /health false; Range fails", error=str(refusal))
            return f"RANGE ERROR:{refusal}"
        return AWAITS_AUTH if self._gate.awaits_auth else ""

    async def actors(self, request: HTTPRequest) -> HTTPResponse:
        """The live tree of actors, as JSON, or as text if the client accepts only that."""
        if b"text/plain" in (request.header(b"accept") or b""):
            return HTTPResponse(200, self._tree.as_text().encode() + b"\n", list(_TEXT))
        body = json.dumps(self._tree.as_dict(), indent=2).encode()
        return HTTPResponse(200, body + b"\n", list(_JSON))


class PeerPages(Pages):
    """The endpoints of the peer port, which etcd's members and tools read."""

    def __init__(self, membership: Membership) -> None:
        self._membership = membership
        super().__init__({"/version": self.version, "/members": self.members})

    async def version(self, request: HTTPRequest) -> HTTPResponse:
        return version_page(self._membership)

    async def members(self, request: HTTPRequest) -> HTTPResponse:
        body = b"[%b]\n" % b",".join(member.to_json() for member in self._membership.all)
        cluster = (b"x-etcd-cluster-id", b"%x" % self._membership.cluster_id)
        return HTTPResponse(200, body, [*_JSON, cluster])


def _root(path: str) -> str:
    return "/" + path.split("/")[1]


def version_page(membership: Membership) -> HTTPResponse:
    shown = {
        "etcdserver": membership.own_release,
        "etcdcluster": membership.version or "not_decided",
    }
    if storage := storage_version_of(membership.own_release):
        shown["storage"] = storage
    return HTTPResponse(200, json.dumps(shown, separators=(",", ":")).encode(), list(_JSON))


LIVEZ = ("serializable_read",)
READYZ = ("data_corruption", "serializable_read", "linearizable_read", "non_learner")
_HEADERS = [
    (b"content-type", b"text/plain; charset=utf-8"),
    (b"x-content-type-options", b"nosniff"),
]


class Probes:
    """Probes for orchestrators: /livez (restart the member?) and /readyz (send it traffic?).

    Every check also has its own path below these, except `peers`, which only `/readyz?peers` runs.
    `outcomes` counts results by probe, check and success, and `latest` has the last result of each
    check.
    """

    def __init__(
        self,
        membership: Membership,
        alarms: Alarms,
        status: RaftStatus,
        reads: Reads,
        gate: Gate,
        peers: PeerCheck,
    ) -> None:
        self._gate = gate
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
            "peers": peers.failure,
        }
        self.pages: dict[str, Page] = {}
        for root, checks in (("livez", LIVEZ), ("readyz", READYZ)):
            self.pages[f"/{root}"] = partial(self._all_but_excluded, root, checks)
            for check in checks:
                self.pages[f"/{root}/{check}"] = partial(self._page, root, (check,))

    async def _all_but_excluded(
        self, root: str, checks: tuple[str, ...], request: HTTPRequest
    ) -> HTTPResponse:
        # A parameter and not a path, so that a manifest also works with releases that ignore it.
        query = parse_qs(request.query, keep_blank_values=True)
        if root == "readyz" and "peers" in query:
            checks += ("peers",)
        chosen = tuple(check for check in checks if check not in query.get("exclude", ()))
        return await self._page(root, chosen, request)

    async def _page(self, root: str, checks: tuple[str, ...], request: HTTPRequest) -> HTTPResponse:
        """The response: `ok`, or the failed checks; all checks with ?verbose."""
        query = parse_qs(request.query, keep_blank_values=True)
        lines, failed = [], False
        for name in checks:
            failure = await self._checks[name]()
            lines.append(f"[-]{name} failed: {failure}\n" if failure else f"[+]{name} ok\n")
            failed = failed or bool(failure)
            self.latest[root, name] = not failure
            outcome = root, name, not failure
            self.outcomes[outcome] = self.outcomes.get(outcome, 0) + 1
        detail = "".join(lines)
        if failed:
            return HTTPResponse(503, detail.encode() + b"\n", list(_HEADERS))
        shown = detail if "verbose" in query else ""
        return HTTPResponse(200, f"{shown}ok\n".encode(), list(_HEADERS))

    # -- Checks, which return an error message or ""

    async def _corruption(self) -> str:
        await trio.lowlevel.checkpoint()
        if self._alarms.corrupt:
            return "alarm activated: CORRUPT"
        if self._gate.damage and self._gate.refusal is not ClusterUnprotected:
            return self._gate.damage
        return MemberDiffers.text if self._gate.is_outvoted else ""

    async def _local_read(self) -> str:
        """Always passes: the event loop has run it."""
        await trio.lowlevel.checkpoint()
        return ""

    async def _linearizable_read(self) -> str:
        if self._gate.damage:
            return self._gate.refusal.text
        if self._gate.is_outvoted:
            return MemberDiffers.text
        if self._gate.is_aside:
            return MemberDiskFull.text
        if not self._status.leader:
            return "etcdserver: no leader"
        try:
            await self._reads.current()
        except EtcdError as refusal:
            return str(refusal)
        return AWAITS_AUTH if self._gate.awaits_auth else ""

    async def _non_learner(self) -> str:
        await trio.lowlevel.checkpoint()
        me = self._membership.members.get(self._status.node_id)
        is_learner = me is not None and not me.serves_clients
        return "not supported for learner" if is_learner else ""
