"""Collects facts about a cluster: queries every member over gRPC and HTTP."""

from __future__ import annotations

from collections import Counter
from contextlib import suppress
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import product

import trio

from trioetcd.actors.cluster.member import Member
from trioetcd.cli.ctl.endpoints import alarms_of, members, reason_of, status_of
from trioetcd.cli.ctl.long_work import long_call_at
from trioetcd.cli.ctl.member_http import fetch_page, unreachable_reason
from trioetcd.cli.ctl.monitor.client_stats import ClientStats, clients_of
from trioetcd.cli.ctl.prometheus import Samples, parse
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.ctl.watchdog import disk_stall
from trioetcd.cli.errors import CommandFailed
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
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.fan_out import ask_all

PROBE_KEY = b"\0trioetcd ctl: nobody's key"
GO = "etcd_server_go_version"  # a metric that only etcd has
HIDDEN_BY_PROXY = "a gRPC proxy lists itself instead of the members"
NO_LOGIN = "it has no leader, and a login needs one"
HASH_SECONDS = 120.0  # for a member that is responsive otherwise; the other findings wait for it
HUNG_DISK_SECONDS = 5.0  # for one write; by default, a command has given up by then
DISK_LOOK_SECONDS = 0.25  # between two looks at a member whose disk probe is under way
ALARMS = {1: "NOSPACE", 2: "CORRUPT"}
_TIMEOUTS = DeadlineExceeded.text, RequestTimeout.text, NoLeader.text

Statuses = dict[str, etcdserverpb.StatusResponse]  # by endpoint, the first to answer first


@dataclass(eq=False)
class MemberFacts:
    """What is known about one member, or about an endpoint that does not respond."""

    endpoint: str
    member_id: int = 0  # 0: unknown
    name: str = ""
    is_learner: bool = False
    peer_urls: tuple[str, ...] = ()
    error: str = ""  # why it does not answer
    status: etcdserverpb.StatusResponse | None = None
    metrics: Samples | None = None  # None: the member serves none
    clients: list[ClientStats] = field(default_factory=list)  # the heaviest first
    clients_error: str = ""  # why they are missing
    probe_seconds: float | None = None  # duration of a read at this member
    has_committed: bool = False  # a request to it has passed through the log, and was applied
    commit_error: str = ""  # why not, if it was asked
    # Hash of keys, its revision, the compaction's revision.
    hash: tuple[int, int, int] | None = None
    hash_error: str = ""  # why the hash is missing, if it was asked for
    clock: float | None = None  # seconds that the member's clock is ahead of ours, rounded
    certificate: bytes | None = None  # DER
    intermediates: tuple[bytes, ...] = ()  # DER
    lag: int | None = None  # of a replica: committed entries that it lacks, as the leader reports
    uptime_seconds: float = 0.0  # of its process; 0: unknown
    asked_at: float = 0.0  # when the metrics were read, on Trio's clock
    earlier: MemberFacts | None = None  # a previous look, to see which counters are still rising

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
    await ask_all([*places, *replicas], lambda one: _ask(session, one, facts))
    facts.members = places
    return facts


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
        listed = await members(session, agreed=False)
    except (EtcdError, CommandFailed) as error:
        facts.list_error = reason_of(error)
        return [MemberFacts(endpoint) for endpoint in session.endpoints]
    statuses, apart = await _named(session, facts)
    facts.proxies = await _proxies(session, statuses, listed)
    statuses = {
        endpoint: one for endpoint, one in statuses.items() if endpoint not in facts.proxies
    }
    if len(statuses) > 1 or (statuses and facts.proxies):
        with suppress(EtcdError, CommandFailed):  # the first list has to do then
            listed = await members(session, agreed=False, endpoint=_most_current(statuses))
    if _is_list_of_proxies(listed):
        facts.list_error = HIDDEN_BY_PROXY
        return [MemberFacts(endpoint) for endpoint in session.endpoints]
    named = {status.header.member_id: endpoint for endpoint, status in reversed(statuses.items())}
    unlisted = named.keys() - {one.ID for one in listed}
    facts.outsiders = dict.fromkeys(sorted(named[one] for one in unlisted), True)
    places = []
    for member in listed:
        if Member.from_message(member).is_replica:
            endpoint = named.get(member.ID, next(iter(member.clientURLs), ""))
            name = member.name or ", ".join(member.peerURLs)
            replica = MemberFacts(endpoint, member.ID, name, is_learner=True)
            replica.peer_urls = tuple(member.peerURLs)
            facts.replicas.append(replica)
            continue
        if not member.clientURLs:
            facts.unstarted.append(member)
            continue
        endpoint = named.get(member.ID, member.clientURLs[0])
        place = MemberFacts(endpoint, member.ID, member.name, member.isLearner)
        place.peer_urls = tuple(member.peerURLs)
        places.append(place)
    urls = {session.access.url(place.endpoint) for place in places}
    return places + [MemberFacts(one) for one in apart if session.access.url(one) not in urls]


def _is_list_of_proxies(listed: list[etcdserverpb.Member]) -> bool:
    return not any(one.ID for one in listed)


async def _proxies(
    session: Session, statuses: Statuses, listed: list[etcdserverpb.Member]
) -> list[str]:
    """The endpoints that are gRPC proxies, by their member list or else by their own metrics."""

    async def is_proxy(endpoint: str) -> bool:
        with suppress(EtcdError, CommandFailed):
            if _is_list_of_proxies(await members(session, agreed=False, endpoint=endpoint)):
                return True
            return "etcd_grpc_proxy" in (await fetch_page(session, endpoint, "/proxy/metrics")).text
        return False

    urls = {url for one in listed if one.ID for url in one.clientURLs}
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


async def _ask(session: Session, one: MemberFacts, facts: ClusterFacts) -> None:
    status = await _status_or_reason(session, facts, one.endpoint)
    if isinstance(status, str):
        one.error = status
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
    one.status, one.member_id = status, one.member_id or status.header.member_id
    with suppress(EtcdError, CommandFailed):
        began = trio.current_time()
        await session.call_at(
            one.endpoint,
            "/etcdserverpb.KV/Range",
            etcdserverpb.RangeRequest(key=PROBE_KEY, serializable=True),
            etcdserverpb.RangeResponse,
        )
        one.probe_seconds = trio.current_time() - began
    if one.status.leader:  # without a leader reads are not answered
        await _ask_alarms(session, one, facts)
    await _ask_metrics(session, one)
    await _ask_clients(session, one)


async def _ask_metrics(session: Session, one: MemberFacts) -> None:
    with suppress(CommandFailed):  # gRPC answers, so the member runs
        found = await fetch_page(session, one.endpoint, "/metrics")
        one.clock = found.clock
        if found.certificates:
            one.certificate, one.intermediates = found.certificates[0], found.certificates[1:]
        if found.status == 200:
            one.metrics, one.asked_at = parse(found.text), trio.current_time()
            started = one.metrics.get("process_start_time_seconds")
            if started and found.clock is not None:
                one.uptime_seconds = found.clock + one.asked_at - started


async def _ask_clients(session: Session, one: MemberFacts) -> None:
    if one.metrics is None or one.metrics.get("trioetcd_clients_waiting") is None:
        one.clients_error = "it does not list its clients: it is etcd, or an older release"
        return
    try:
        one.clients = await clients_of(session, one.endpoint)
    except (EtcdError, CommandFailed) as error:
        one.clients_error = reason_of(error)


async def _ask_alarms(session: Session, one: MemberFacts, facts: ClusterFacts) -> None:
    """Also records whether the member commits, for which this request is the test."""
    try:
        answer = await alarms_of(session, one.endpoint)
    except (EtcdError, CommandFailed) as error:
        one.commit_error = reason_of(error)
        return
    one.has_committed, one.commit_error = True, ""
    for alarm in answer.alarms:
        found = (alarm.memberID, ALARMS.get(alarm.alarm, str(alarm.alarm)))
        if found not in facts.alarms:
            facts.alarms.append(found)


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
            one.hash = await _hash_at(session, one.endpoint, revision, seconds)
        # etcd up to 3.5 also fails for the latest revision, if that is the compacted one.
        except Compacted:
            one.hash = await _hash_at(session, one.endpoint, 0, seconds)
    except (EtcdError, CommandFailed) as error:
        one.hash_error = reason_of(error)


async def _hash_at(
    session: Session, endpoint: str, revision: int, seconds: float
) -> tuple[int, int, int]:
    """See `MemberFacts.hash`.  Raises EtcdError or CommandFailed."""
    answer = await long_call_at(
        session,
        f"hashing at {endpoint}",
        endpoint,
        "/etcdserverpb.Maintenance/HashKV",
        etcdserverpb.HashKVRequest(revision=revision),
        etcdserverpb.HashKVResponse,
        seconds,
    )
    at = revision or answer.hash_revision or answer.header.revision
    return answer.hash, at, answer.compact_revision
