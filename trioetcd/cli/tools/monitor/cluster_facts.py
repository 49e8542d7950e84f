"""Collects facts about a cluster: queries every member over gRPC and HTTP.

A fact belongs to a member only if that member provably gave it.  An endpoint may be a load
balancer, so each response has to carry the member's ID, and an error counts only at an endpoint
that leads to no other member.  A member of another history has the right ID, but its status cannot
be compared with the others', so it is recorded as an error.
"""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import Enum, auto
from functools import partial
from itertools import product

import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.cli.ctl.endpoints import alarms_of, member_list, reason_of, status_of
from trioetcd.cli.ctl.long_work import long_call_at
from trioetcd.cli.ctl.member_http import fetch_page, unreachable_reason
from trioetcd.cli.ctl.prometheus import GO, Samples, parse
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.ctl.watchdog import disk_stall
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.tools.monitor.client_stats import ClientStats, clients_of
from trioetcd.wire.errors import (
    Compacted,
    DeadlineExceeded,
    EtcdError,
    LogIncomplete,
    MemberDamaged,
    NoLeader,
    OtherHistory,
    RequestTimeout,
)
from trioetcd.wire.pb import etcdserverpb, monitorpb
from trioetcd.wire.support.fan_out import ask_all

PROBE_KEY = b"\0trioetcd ctl: nobody's key"
HIDDEN_BY_PROXY = "a gRPC proxy lists itself instead of the members"
NO_LOGIN = "it has no leader, and a login needs one"
OTHER_MEMBER = "another member answers at its endpoint"
ENDPOINT_CHECKS = 12  # connections; a balancer of two that picks at random passes once in 4,096
HASH_SECONDS = 120.0  # for a member that is responsive otherwise; the other findings wait for it
HUNG_DISK_SECONDS = 5.0  # for one write; by default, a command has given up by then
DISK_LOOK_SECONDS = 0.25  # between two looks at a member whose disk probe is under way
ALARMS = {1: "NOSPACE", 2: "CORRUPT"}
_TIMEOUTS = DeadlineExceeded.text, RequestTimeout.text, NoLeader.text

Statuses = dict[str, etcdserverpb.StatusResponse]  # by endpoint, the first to answer first


class Program(Enum):
    """What runs a member.  Only its metrics tell."""

    ETCD = auto()
    TRIOETCD = auto()
    UNKNOWN = auto()


def _sender(header: etcdserverpb.ResponseHeader) -> tuple[int, int]:
    return header.cluster_id, header.member_id


@dataclass(eq=False)
class MemberFacts:
    """What is known about one member, or about an endpoint that does not respond."""

    endpoint: str
    member_id: int = 0  # 0: unknown
    name: str = ""
    is_learner: bool = False
    peer_urls: tuple[str, ...] = ()
    has_own_url: bool = False  # whether this member, and no other, advertises `endpoint`
    is_shared: bool = False  # whether another member has responded at `endpoint`
    spare_endpoints: tuple[str, ...] = ()  # to try in that case
    error: str = ""  # why it does not answer
    status: etcdserverpb.StatusResponse | None = None
    metrics: Samples | None = None  # None: unknown
    metrics_error: str = ""  # why the latest request for them has failed
    clients: list[ClientStats] = field(default_factory=list)  # the heaviest first
    clients_error: str = ""  # why they are missing
    probe_seconds: float | None = None  # duration of a read at this member
    has_committed: bool = False  # a request to it has passed through the log, and was applied
    commit_error: str = ""  # why not, if it was asked
    alarms: list[tuple[int, str]] = field(default_factory=list)  # in its response to that request
    # Hash of keys, its revision, the compaction's revision.
    hash: tuple[int, int, int] | None = None
    hash_error: str = ""  # why the hash is missing, if it was asked for
    clock: float | None = None  # the member's Unix time, rounded, minus Trio's time
    certificate: bytes | None = None  # DER
    intermediates: tuple[bytes, ...] = ()  # DER
    lag: int | None = None  # of a replica: committed entries that it lacks, as the leader reports
    uptime_seconds: float = 0.0  # of its process; 0: unknown
    asked_at: float = 0.0  # when the metrics were read, on Trio's clock
    earlier: MemberFacts | None = None  # a previous look, to see which counters are still rising
    # See `doctor/voter_links.py`; None: unknown.
    probed_peers: frozenset[int] | None = None  # that it has reached just now
    connected_peers: frozenset[int] | None = None  # as its peer port reports them

    def labels(self, metric: str, label: str) -> list[str]:
        """The values of a label in all samples of a metric."""
        samples = self.metrics.values.get(metric, {}) if self.metrics else {}
        return [dict(labels).get(label, "") for labels in samples]

    def has_sent(self, header: etcdserverpb.ResponseHeader) -> bool:
        """Whether a response is from the member that has given `status`."""
        return self.status is not None and _sender(header) == _sender(self.status.header)

    @property
    def origin(self) -> str:
        """The origin of its history; empty if that is unknown."""
        return "".join(self.labels("trioetcd_origin_info", "origin"))

    @property
    def foreign_members(self) -> list[str]:
        """The IDs, in hexadecimal, of the members that it refuses because of their history."""
        return self.labels("trioetcd_foreign_member", "id")

    @property
    def program(self) -> Program:
        if self.metrics is None:
            return Program.UNKNOWN
        return Program.ETCD if GO in self.metrics.values else Program.TRIOETCD

    @property
    def has_commit_timeout(self) -> bool:
        return self.commit_error.startswith(_TIMEOUTS)

    @property
    def disk_stall(self) -> float | None:
        return disk_stall(self.metrics)

    @property
    def has_hung_disk(self) -> bool:
        return (self.disk_stall or 0.0) >= HUNG_DISK_SECONDS

    @property
    def release(self) -> str:
        """The program that runs the member, with its release; empty if that is unknown."""
        if self.metrics is None or self.status is None:
            return ""
        if GO in self.metrics.values:
            return f"etcd {self.status.version}"
        labels = dict(next(iter(self.metrics.values.get("trioetcd_build_info", ())), ()))
        return f"trioetcd {labels.get('version', 'before 0.4.0')}"


@dataclass
class ClusterFacts:
    members: list[MemberFacts] = field(default_factory=list)
    # Members that were added and have not started: they have no name.
    unstarted: list[etcdserverpb.Member] = field(default_factory=list)
    list_error: str = ""  # why the members could not be listed
    cluster_id: int = 0  # of that list; 0: unknown
    alarms: list[tuple[int, str]] = field(default_factory=list)
    auth_enabled: bool | None = None  # None: unknown
    silent: dict[str, str] = field(default_factory=dict)  # URLs that do not answer, and why
    # See `doctor/contents.py`: the part of the database that old revisions take; None: unknown.
    history_share: float | None = None
    largest_prefixes: list[str] = field(default_factory=list)
    is_kubernetes: bool = False  # whether its objects take the space
    # Apart from the members, since the cluster depends on none.  One may have no `endpoint`.
    replicas: list[MemberFacts] = field(default_factory=list)
    # Endpoints of the flags that are no member's, and whether each answers.
    outsiders: dict[str, bool] = field(default_factory=dict)
    proxies: list[str] = field(default_factory=list)  # endpoints of the flags that are gRPC proxies

    @property
    def has_leader(self) -> bool:
        """Whether any member knows a leader; without one, calls that need a quorum fail."""
        return any(one.status is not None and one.status.leader for one in self.members)

    def compare_with(self, before: ClusterFacts) -> None:
        """Use the facts of a previous poll as the members' `earlier` looks."""
        looks = {one.member_id: replace(one, earlier=None) for one in before.members if one.status}
        for one in self.members:
            one.earlier = looks.get(one.member_id)

    @property
    def unstarted_voters(self) -> list[etcdserverpb.Member]:
        return [one for one in self.unstarted if not one.isLearner]

    @property
    def voter_count(self) -> int:
        """Without a member list the endpoints count; with one, those of another history do not."""
        listed = [one for one in self.members if one.member_id or self.list_error]
        return sum(not one.is_learner for one in listed) + len(self.unstarted_voters)


async def gather_facts(session: Session, *, hashes: bool = False) -> ClusterFacts:
    """Query all members; one that does not respond is recorded with its error.

    Raises:
        CommandFailed: the flags are wrong, so that no member can be asked.
    """
    session.check_access()
    session.is_monitor = True
    facts = await _ask_members(session)
    if await _was_interrupted_by_election(session, facts):
        facts = await _ask_members(session)
    _add_lags(facts)
    _add_silent_outsiders(session, facts)
    if hashes:
        await add_hashes(session, facts)
    session.silent.clear()  # the facts say why endpoints are silent
    return facts


async def _ask_members(session: Session) -> ClusterFacts:
    facts = ClusterFacts()
    places = await _member_list(session, facts)
    replicas = [replica for replica in facts.replicas if replica.endpoint]
    asked = await ask_all([*places, *replicas], partial(_ask_member, session, facts))
    facts.members = [asked[one] for one in places]
    facts.replicas = [asked.get(one, one) for one in facts.replicas]
    for one in of_other_histories(facts):
        one.status, one.error = None, OtherHistory.text
        one.has_committed, one.commit_error, one.alarms = False, "", []
    facts.alarms = list(dict.fromkeys(alarm for one in facts.members for alarm in one.alarms))
    return facts


def of_other_histories(facts: ClusterFacts) -> list[MemberFacts]:
    """The members that have given a status, but were bootstrapped or restored without the others.

    Of the origins in the listed cluster, the one with a leader and more members counts.
    """
    statuses = {one: one.status for one in facts.members if one.status and facts.cluster_id}
    listed = [one for one in statuses if statuses[one].header.cluster_id == facts.cluster_id]

    def rank(origin: str) -> tuple[int, int]:
        leaders = [statuses[one].leader for one in listed if one.origin == origin]
        return sum(map(bool, leaders)), len(leaders)

    origin = max(sorted({one.origin for one in listed} - {""}), key=rank, default="")
    refused = {peer for one in listed if one.origin == origin for peer in one.foreign_members}

    def is_foreign(one: MemberFacts) -> bool:
        if one.origin:
            return one.origin != origin
        # A restored member has no origin until it has had a leader.
        return f"{one.member_id:x}" in refused and not statuses[one].leader

    return [one for one in statuses if one not in listed or is_foreign(one)]


async def _was_interrupted_by_election(session: Session, facts: ClusterFacts) -> bool:
    """Whether a request may have timed out only because its leader has gone."""
    late = {
        one.endpoint: one.status for one in facts.members if one.status and one.has_commit_timeout
    }
    statuses = await ask_all(late, partial(status_of, session), ignoring=(EtcdError, CommandFailed))
    return any(
        (now.leader, now.raftTerm) != (late[endpoint].leader, late[endpoint].raftTerm)
        for endpoint, now in statuses.items()
    )


async def wait_for_disks(session: Session, facts: ClusterFacts) -> None:
    """Wait for the results of the disk probes, which the first look at the metrics has started."""

    async def wait(one: MemberFacts) -> None:
        with trio.move_on_after(2 * HUNG_DISK_SECONDS):
            while one.disk_stall and not one.has_hung_disk:
                await trio.sleep_until(one.asked_at + DISK_LOOK_SECONDS)
                one.asked_at = trio.current_time()
                await _ask_metrics(session, one)

    await ask_all([*facts.members, *facts.replicas], wait)
    session.silent.clear()


async def look_again(session: Session, facts: ClusterFacts, seconds: float) -> None:
    """Read the members' counters before and after a pause, and keep the first in `earlier`.

    The counters from `gather_facts` would not do: the caller's own hashes and reads came later.
    """

    async def ask(one: MemberFacts) -> None:
        await _ask_metrics(session, one)
        one.earlier = replace(one)
        await trio.sleep(seconds)
        await _ask_metrics(session, one)
        await _ask_clients(session, one)

    await ask_all([one for one in facts.members if one.status and one.metrics], ask)
    session.silent.clear()


def _add_silent_outsiders(session: Session, facts: ClusterFacts) -> None:
    """While a member is down, a silent endpoint may be another URL of that member."""
    if not any(one.error for one in (*facts.members, *facts.replicas)):
        for endpoint in session.endpoints:
            if facts.silent.get(session.access.url(endpoint)):
                facts.outsiders[endpoint] = False


def _add_lags(facts: ClusterFacts) -> None:
    """Add what the leader knows of the replicas; of one without a client port, that is all."""
    for replica, metrics in product(facts.replicas, (one.metrics for one in facts.members)):
        name = f"{replica.member_id:x}"
        lag = metrics.get("trioetcd_replica_lag_entries", id=name) if metrics else None
        if metrics is not None and lag is not None:
            replica.lag = int(lag)
            if not (replica.endpoint or metrics.number("etcd_network_active_peers", Remote=name)):
                replica.error = "the leader cannot reach it"


async def _member_list(session: Session, facts: ClusterFacts) -> list[MemberFacts]:
    """The members as one of them lists them; without a list, the endpoints of the flags."""
    try:
        answer = await member_list(session)
    except (EtcdError, CommandFailed) as error:
        facts.list_error = reason_of(error)
        return [MemberFacts(endpoint) for endpoint in session.endpoints]
    statuses, apart = await _named(session, facts)
    facts.proxies = await _proxies(session, statuses, answer)
    statuses = {
        endpoint: one for endpoint, one in statuses.items() if endpoint not in facts.proxies
    }
    if len(statuses) > 1 or (statuses and facts.proxies):
        with suppress(EtcdError, CommandFailed):  # the first list has to do then
            answer = await member_list(session, _most_current(statuses))
    if _is_list_of_proxies(answer):
        facts.list_error = HIDDEN_BY_PROXY
        return [MemberFacts(endpoint) for endpoint in session.endpoints]
    listed, facts.cluster_id = list(answer.members), answer.header.cluster_id
    named = {status.header.member_id: endpoint for endpoint, status in reversed(statuses.items())}
    unlisted = named.keys() - {one.ID for one in listed}
    facts.outsiders = dict.fromkeys(sorted(named[one] for one in unlisted), True)
    places = []
    for member in listed:
        place = _place_of(session, member, answer, statuses)
        if Member.from_message(member).is_replica:
            place.name, place.is_learner = member.name or ", ".join(member.peerURLs), True
            facts.replicas.append(place)
        elif member.clientURLs:
            places.append(place)
        else:
            facts.unstarted.append(member)
    urls = {session.access.url(place.endpoint) for place in places}
    return places + [MemberFacts(one) for one in apart if session.access.url(one) not in urls]


def _place_of(
    session: Session,
    member: etcdserverpb.Member,
    listed: etcdserverpb.MemberListResponse,
    statuses: Statuses,
) -> MemberFacts:
    """Where to ask a member.

    The endpoints of the flags come first, because an advertised URL such as localhost:2379 may be
    out of reach, or lead to another cluster with the same IDs.
    """
    others = {url for one in listed.members if one.ID != member.ID for url in one.clientURLs}
    own = set(member.clientURLs) - others

    def rank(endpoint: str) -> tuple[bool, bool]:
        is_foreign = statuses[endpoint].header.cluster_id != listed.header.cluster_id
        return is_foreign, session.access.url(endpoint) not in own

    named = sorted((at for at in statuses if statuses[at].header.member_id == member.ID), key=rank)
    endpoint, *spares = [*named, *member.clientURLs[:1]] or [""]
    return MemberFacts(
        endpoint,
        member.ID,
        member.name,
        member.isLearner,
        tuple(member.peerURLs),
        has_own_url=bool(endpoint) and session.access.url(endpoint) in own,
        spare_endpoints=tuple(spare for spare in spares if spare in own or spare in named),
        status=statuses[endpoint] if named else None,
    )


def _is_list_of_proxies(listed: etcdserverpb.MemberListResponse) -> bool:
    return not any(one.ID for one in listed.members)


async def _proxies(
    session: Session, statuses: Statuses, listed: etcdserverpb.MemberListResponse
) -> list[str]:
    """The endpoints that are gRPC proxies, by their member list or else by their own metrics."""

    async def is_proxy(endpoint: str) -> bool:
        with suppress(EtcdError, CommandFailed):
            if _is_list_of_proxies(await member_list(session, endpoint)):
                return True
            return "etcd_grpc_proxy" in (await fetch_page(session, endpoint, "/proxy/metrics")).text
        return False

    urls = {url for one in listed.members if one.ID for url in one.clientURLs}
    unknown = [endpoint for endpoint in statuses if session.access.url(endpoint) not in urls]
    return sorted(one for one, found in (await ask_all(unknown, is_proxy)).items() if found)


def _most_current(statuses: Statuses) -> str:
    """The endpoint to believe: one that a restore has left behind still lists the old members.

    Terms of different clusters say nothing, so the cluster with more of the endpoints comes first.
    """
    sizes = Counter(status.header.cluster_id for status in statuses.values())

    def rank(endpoint: str) -> tuple[int, ...]:
        status = statuses[endpoint]
        progress = status.raftTerm, not status.isLearner, status.raftAppliedIndex
        return bool(status.leader), sizes[status.header.cluster_id], *progress

    return max(sorted(statuses), key=rank)


async def _named(session: Session, facts: ClusterFacts) -> tuple[Statuses, list[str]]:
    """The status at each endpoint of the flags, whatever URLs its member advertises.

    Also returns the endpoints of another history, whose URLs the members may never have known.
    """
    ask = partial(_status_or_reason, session, facts)
    answers = await ask_all(session.endpoints, ask, fastest_first=True)
    found = {endpoint: one for endpoint, one in answers.items() if not isinstance(one, str)}
    return found, sorted(endpoint for endpoint, one in answers.items() if one == OtherHistory.text)


async def _status_or_reason(
    session: Session, facts: ClusterFacts, endpoint: str
) -> etcdserverpb.StatusResponse | str:
    """An endpoint's status, or the reason why it has given none."""
    if reason := await _unreachable_reason(session, endpoint, facts):
        return reason
    try:
        return await status_of(session, endpoint)
    except (EtcdError, CommandFailed) as error:
        return reason_of(error)


async def _unreachable_reason(session: Session, endpoint: str, facts: ClusterFacts) -> str:
    """The result of `unreachable_reason`, which is called once for each URL."""
    url = session.access.url(endpoint)
    if url not in facts.silent:
        facts.silent[url] = await unreachable_reason(session, endpoint)
    return facts.silent[url]


async def _ask_member(session: Session, facts: ClusterFacts, place: MemberFacts) -> MemberFacts:
    """Ask a member at its endpoint or, if that leads to other members too, at a spare one."""
    one = replace(place)
    await _ask(session, one, facts)
    has_failed = one.member_id and (one.error or one.has_commit_timeout)
    if has_failed and not await _unreachable_reason(session, one.endpoint, facts):
        await _check_endpoint(session, one)
    if not one.is_shared:
        return one
    if place.spare_endpoints:
        endpoint, *rest = place.spare_endpoints
        spare = replace(place, endpoint=endpoint, spare_endpoints=tuple(rest), status=None)
        spare = await _ask_member(session, facts, spare)
        if _is_same_member(spare, place):
            return spare
    one.status = one.status or place.status
    one.error = "" if one.status else OTHER_MEMBER
    one.commit_error = "" if one.has_committed else OTHER_MEMBER
    return one


def _is_same_member(spare: MemberFacts, place: MemberFacts) -> bool:
    if spare.status is None or place.status is None:
        return spare.metrics is not None  # they have its ID
    return place.has_sent(spare.status.header)


async def _check_endpoint(session: Session, one: MemberFacts) -> None:
    """Look for other members at the endpoint, after an error or a response that names no sender."""
    if one.has_own_url or one.is_shared:
        return
    statuses = await ask_all(
        range(ENDPOINT_CHECKS),
        lambda _: status_of(session, one.endpoint),
        ignoring=(EtcdError, CommandFailed),
    )
    one.is_shared = any(status.header.member_id != one.member_id for status in statuses.values())


def _accepts(one: MemberFacts, header: etcdserverpb.ResponseHeader) -> bool:
    """Whether a response is the member's own.  If it is not, the endpoint is marked as shared."""
    one.is_shared |= not one.has_sent(header)
    return one.has_sent(header)


async def _ask(session: Session, one: MemberFacts, facts: ClusterFacts) -> None:
    status = await _status_or_reason(session, facts, one.endpoint)
    if isinstance(status, str):
        one.status, one.error = None, status
        is_reachable = not await _unreachable_reason(session, one.endpoint, facts)
        if one.error in (OtherHistory.text, MemberDamaged.text, LogIncomplete.text):
            await _ask_metrics(session, one)  # they have its origin and its disks
        elif one.error in _TIMEOUTS and session.access.user and is_reachable:
            await _ask_metrics(session, one)  # they need no login
            if one.metrics is not None and one.metrics.get("etcd_server_has_leader") == 0:
                one.error = NO_LOGIN  # the status itself needs no leader
            elif one.metrics is not None:
                one.commit_error = one.error  # a login passes through the log
        return
    if one.member_id not in (0, status.header.member_id):
        one.is_shared = True
        return
    one.status, one.member_id = status, status.header.member_id
    with suppress(EtcdError, CommandFailed):
        began = trio.current_time()
        read = await session.call_at(
            one.endpoint,
            "/etcdserverpb.KV/Range",
            etcdserverpb.RangeRequest(key=PROBE_KEY, serializable=True),
            etcdserverpb.RangeResponse,
        )
        one.probe_seconds = trio.current_time() - began if _accepts(one, read.header) else None
    if one.status.leader:  # without a leader reads are not answered
        await _ask_alarms(session, one)
    await _ask_metrics(session, one)
    await _ask_clients(session, one)


async def _ask_metrics(session: Session, one: MemberFacts) -> None:
    """Also records the clock and the certificate, which come with the response."""
    try:
        found = await fetch_page(session, one.endpoint, "/metrics")
    except CommandFailed as error:  # gRPC answers, so the member runs
        one.metrics_error = error.text
        return
    metrics = parse(found.text if found.status == 200 else await _metrics_by_grpc(session, one))
    senders = metrics.member_ids
    if senders and one.member_id and f"{one.member_id:x}" not in senders:
        one.is_shared, one.metrics_error = True, OTHER_MEMBER
        return
    if not one.is_shared or (senders and found.status == 200):
        one.clock = found.clock
        if found.certificates:
            one.certificate, one.intermediates = found.certificates[0], found.certificates[1:]
    if not senders:
        one.metrics_error = "its endpoint serves no metrics of a member"
        return
    one.metrics, one.metrics_error, one.asked_at = metrics, "", trio.current_time()
    started = metrics.get("process_start_time_seconds")
    if started and one.clock is not None:
        one.uptime_seconds = one.clock + one.asked_at - started


async def _metrics_by_grpc(session: Session, one: MemberFacts) -> str:
    """For --listen-client-http-urls.  Empty at etcd, and at releases up to 0.10.0."""
    request, kind = monitorpb.MetricsRequest(), monitorpb.MetricsResponse
    with suppress(EtcdError, CommandFailed):
        path = "/monitorpb.Monitor/Metrics"
        return (await session.call_at(one.endpoint, path, request, kind)).text
    return ""


async def _ask_clients(session: Session, one: MemberFacts) -> None:
    if one.is_shared:  # the list does not name its member
        one.clients_error = OTHER_MEMBER
        return
    if one.metrics is None or one.metrics.get("trioetcd_clients_waiting") is None:
        one.clients_error = "it does not list its clients: it is etcd, or an older release"
        return
    try:
        one.clients = await clients_of(session, one.endpoint)
    except (EtcdError, CommandFailed) as error:
        one.clients_error = reason_of(error)


async def _ask_alarms(session: Session, one: MemberFacts) -> None:
    """Also records whether the member commits, for which this request is the test."""
    try:
        answer = await alarms_of(session, one.endpoint)
    except (EtcdError, CommandFailed) as error:
        one.commit_error = reason_of(error)
        return
    if answer.header.member_id:
        is_own = _accepts(one, answer.header)
    else:  # etcd 3.4 sends no header
        await _check_endpoint(session, one)
        is_own = not one.is_shared
    if is_own:
        one.has_committed, one.commit_error = True, ""
        one.alarms = [(a.memberID, ALARMS.get(a.alarm, str(a.alarm))) for a in answer.alarms]


async def add_hashes(session: Session, facts: ClusterFacts) -> None:
    """Ask all members for their hash at one revision, which all but replicas have applied.

    A hash reads every row.  That of a sole member could be compared with nothing, so it is asked
    for only to explain an alarm, or in place of the metrics, which name the compact revision.
    """
    asked = [*facts.members, *(one for one in facts.replicas if one.status is not None)]
    revisions = [one.status.header.revision for one in facts.members if one.status is not None]
    is_needed = len(asked) > 1 or any(kind == "CORRUPT" for _, kind in facts.alarms)
    if revisions:
        needed = [one for one in asked if one.status and (is_needed or one.metrics is None)]
        await ask_all(needed, partial(_ask_hash, session, min(revisions)))
    # For its compact revision, a member that hashes compactions gives the hash from before.
    hashes = {one: one.hash for one in asked if one.hash}
    compacted = {compact for _, _, compact in hashes.values()}
    again = [one for one, (_, at, compact) in hashes.items() if compact < at and at in compacted]
    await ask_all(again, partial(_ask_hash, session, 0))


async def _ask_hash(session: Session, revision: int, one: MemberFacts) -> None:
    seconds = HUNG_DISK_SECONDS if one.has_commit_timeout else HASH_SECONDS  # etcd syncs first
    try:
        try:
            one.hash = await _hash_at(session, one, revision, seconds)
        # etcd up to 3.5 also fails for the latest revision, if that is the compacted one.
        except Compacted:
            one.hash = await _hash_at(session, one, 0, seconds)
    except (EtcdError, CommandFailed) as error:
        one.hash_error = reason_of(error)


async def _hash_at(
    session: Session, one: MemberFacts, revision: int, seconds: float
) -> tuple[int, int, int]:
    """See `MemberFacts.hash`.  Raises EtcdError or CommandFailed."""
    answer = await long_call_at(
        session,
        f"hashing at {one.endpoint}",
        one.endpoint,
        "/etcdserverpb.Maintenance/HashKV",
        etcdserverpb.HashKVRequest(revision=revision),
        etcdserverpb.HashKVResponse,
        seconds,
    )
    if not _accepts(one, answer.header):
        raise CommandFailed(OTHER_MEMBER)
    at = revision or answer.hash_revision or answer.header.revision
    return answer.hash, at, answer.compact_revision
