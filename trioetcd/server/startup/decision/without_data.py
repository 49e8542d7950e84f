"""The part of a startup's decision for a member that has no data: bootstrap, join, or recover.

A member that has voted or acknowledged entries must not begin again under its old id: it could
vote twice in one term, and a majority could lose acknowledged writes.  Only the other members know
whether it has run.  If none of them responds now, `enter_history` asks when they connect.

Pure.
Source: etcd server/etcdserver/bootstrap.go (bootstrapNewClusterNoWAL), cluster_util.go
(isMemberBootstrapped).
"""

from __future__ import annotations

from itertools import combinations

from trioetcd.actors.cluster.initial_cluster import (
    BadInitialCluster,
    check_founders,
    check_join,
    initial_members,
)
from trioetcd.actors.cluster.join_checks import awaited_voter, differences
from trioetcd.actors.cluster.member import Member, cluster_id
from trioetcd.actors.cluster.view import ClusterView
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.healing.decision.histories import already_bootstrapped
from trioetcd.server.healing.healer import without_healing
from trioetcd.server.healing.identity import Identity
from trioetcd.server.peer.timeouts import PeerTimeouts
from trioetcd.server.startup.disk_state import DiskState
from trioetcd.server.startup.plan import Action, Plan
from trioetcd.server.startup.survey import JOIN_URLS, Response, Survey
from trioetcd.wire.errors import BadURL
from trioetcd.wire.replica_ids import is_replica_id

_ASKING = Plan(Action.WAIT, "asking", "it has no data, and asks the other members for its cluster")


def decide_without_data(settings: NodeSettings, disk: DiskState, survey: Survey) -> Plan:
    if settings.join:
        return _by_client_urls(settings, disk, survey)
    if problem := _check_settings(settings):
        return Plan(Action.REFUSE, "bad-settings", problem)
    if settings.joins:
        return _as_added_member(settings, survey)
    if not survey.histories:
        return _without_cluster(settings, disk, survey)
    if settings.founders:
        return _by_founders(settings, disk, survey)
    return _as_initial_member(settings, survey)


def has_heard_most(settings: NodeSettings, survey: Survey) -> bool:
    """Whether every peer has responded or failed, or has had the time that etcd gives it."""
    return survey.is_complete or survey.seconds >= PeerTimeouts(settings.election_timeout).bootstrap


def started_member(view: ClusterView, settings: NodeSettings) -> Member | None:
    """The member that has run under this one's name and peer URL."""
    listed = map(view.member_at, (settings.peer_urls, settings.initial_peer_urls))
    own = next((one for one in listed if one and one.name == settings.name), None)
    if own is None:
        return None
    # `--join` gets the list for clients, which cannot show that a member without URLs has run.
    return own if own.has_published or (settings.join and not settings.client_urls) else None


def _check_settings(settings: NodeSettings) -> str:
    if settings.replace and not settings.founders:
        return "--replace needs --join, with the client URL of another member"
    try:
        if settings.founders:
            check_founders(settings.founders, settings.name, settings.peer_urls)
        else:
            check_join(settings.bootstrap_cluster, settings.name)
    except (BadInitialCluster, BadURL) as error:
        return str(error)
    return ""


def _recover(settings: NodeSettings, view: ClusterView, own: Member) -> Plan:
    reason = already_bootstrapped(own.id)
    if not settings.auto_repair:
        return Plan(Action.REFUSE, "repair-is-off", without_healing(reason))
    identity = Identity(own.id, view.cluster_id)
    return Plan(
        Action.RECOVER, "lost-data", reason, is_warning=True, identity=identity, lost_log=reason
    )


def _join_as(view: ClusterView, own: Member) -> Plan:
    reason = f"the cluster lists member {own.id:x} at this peer URL, which has never run"
    return Plan(Action.JOIN, "added", reason, identity=Identity(own.id, view.cluster_id))


# -- The member finds no cluster


def _without_cluster(settings: NodeSettings, disk: DiskState, survey: Survey) -> Plan:
    """Initial members bootstrap after a moment of silence, as in etcd; founders never do.

    A majority of founders would not do: those that have lost their disks, or have left the
    cluster, could be one while the others are out of reach.
    """
    for view in survey.views.values():
        if view.is_restored and (own := view.member_at(settings.peer_urls)):
            return _join_as(view, own)  # an empty store must not outvote the restore
    if silent := [url for url, response in survey.responses.items() if response.had_history]:
        reason = (
            f"it has no data, and the member at {silent[0]} has data but has stopped responding: "
            "start that member, or restart this one to bootstrap a new cluster without those data"
        )
        return Plan(Action.WAIT, "missing-members", reason)
    members = initial_members(settings.bootstrap_cluster, settings.cluster_token)
    new_cluster = cluster_id(member.id for member in members.values())
    is_candidate = members.pop(settings.name, None) is not None and not disk.is_blank
    bootstrap = Plan(Action.BOOTSTRAP, "new", "it has no data, and no peer has reported any")
    if members and not settings.founders:
        have_responded = all(survey.views.keys() & one.peer_urls for one in members.values())
        has_waited = survey.seconds >= PeerTimeouts(settings.election_timeout).bootstrap
        return bootstrap if have_responded or has_waited else _ASKING
    missing = {
        name: survey.error_at(founder.peer_urls[0])
        for name, founder in members.items()
        if not _consents(founder, new_cluster, survey)
    }
    missing |= {url: survey.error_at(url) for url in survey.callers if url not in survey.views}
    if is_candidate and not missing:
        return bootstrap if survey.finds_no_cluster or not settings.has_peers else _ASKING
    shown = ", ".join(f"{name} ({error})" for name, error in missing.items()) or "the founders"
    reason = (
        f"it has no data, and cannot tell whether a cluster exists without {shown}: start one "
        "member that has the data, or all founders with the same list of founders"
    )
    return Plan(Action.WAIT, "missing-members", reason)


def _consents(founder: Member, new_cluster: int, survey: Survey) -> bool:
    """Whether a founder has the same list of founders, and knows of no history either."""
    views = (view for url, view in survey.views.items() if url in founder.peer_urls)
    return any(view.cluster_id == new_cluster and view.awaits(founder.id) for view in views)


# -- The settings list the members, as in etcd


def _as_initial_member(settings: NodeSettings, survey: Survey) -> Plan:
    """`--initial-cluster-state=new`, next to members that have a history."""
    members = initial_members(settings.bootstrap_cluster, settings.cluster_token)
    own, ids = members[settings.name], [member.id for member in members.values()]
    views = list(survey.histories.values())
    listings = [(view, found) for view in views if (found := view.member_at(own.peer_urls))]
    for view, found in listings:
        if _expects_back(settings, view):
            is_waiting = depends_on_leader(settings, view) and survey.lacks_leader
            return _awaiting_leader(survey) if is_waiting else _recover(settings, view, found)
    if all(view.cluster_id == cluster_id(ids) and view.awaits(own.id) for view in views):
        return _late_member()
    for view, found in listings:
        if not found.is_started or view.awaits(own.id):
            return _join_as(view, found)
    reason = (
        f"it has no data, and the member at {next(iter(survey.histories))} belongs to a running "
        "cluster that does not expect it: restart it with --join and a client URL of that cluster, "
        "or run `trioetcd ctl member add` there; to begin a new cluster, stop the running one and "
        "restart this member"
    )
    return Plan(Action.WAIT, "not-expected", reason, is_warning=True)


def _expects_back(settings: NodeSettings, view: ClusterView) -> bool:
    """Whether this is the cluster that the settings describe, and has seen this member run."""
    members = initial_members(settings.bootstrap_cluster, settings.cluster_token)
    ids = [member.id for member in members.values()]
    found = view.member_at(members[settings.name].peer_urls)
    # With another token or other members, the operator wants a new cluster, not this one.
    is_meant = view.cluster_id == cluster_id(ids) or any(map(view.member, ids))
    return bool(found and found.has_published and is_meant)


def depends_on_leader(settings: NodeSettings, view: ClusterView) -> bool:
    """Whether it matters to an initial member without data that the peer's side has a leader.

    One of several initial members has no quorum by itself, so it recovers in any case.  So does an
    only voter, whose replicas can have no other leader, and may have the only copy of the data.
    """
    if settings.name not in settings.bootstrap_cluster or not _expects_back(settings, view):
        return True
    return len(settings.bootstrap_cluster) == 1 and len(view.voters) > 1


def _awaiting_leader(survey: Survey) -> Plan:
    """A member that would be a quorum by itself records nothing on the word of leaderless ones."""
    reason = (
        f"it has no data, and the member at {next(iter(survey.histories))} has seen it run but has "
        "no leader: to recover the data, start the other members of that cluster; to begin a new "
        "cluster, stop that member"
    )
    return Plan(Action.WAIT, "missing-members", reason, is_warning=True)


def _late_member() -> Plan:
    reason = "it has never run, and the other initial members have begun without it"
    return Plan(Action.BOOTSTRAP, "late", reason)


def _as_added_member(settings: NodeSettings, survey: Survey) -> Plan:
    """`--initial-cluster-state=existing`.  The reasons for a refusal are etcd's."""
    listed, refusal = settings.bootstrap_cluster, ""
    for view in (view for view in survey.views.values() if view.members):
        # One member's list may differ only because it has not applied the addition yet.
        own, difference = started_member(view, settings), differences(view, listed, settings.name)
        if own is None and not difference:
            own = view.member_at(listed[settings.name])
        if own is not None:
            return _recover(settings, view, own) if own.has_published else _join_as(view, own)
        refusal = refusal or difference
    if not survey.is_complete:
        return _ASKING
    unreachable = (
        "cannot fetch cluster info from peer urls: could not retrieve cluster information from "
        "the given URLs"
    )
    is_overdue = survey.seconds > PeerTimeouts(settings.election_timeout).join_progress
    if refusal or is_overdue or not survey.responses:
        return Plan(Action.REFUSE, "cannot-join", refusal or unreachable)
    errors = ", ".join(f"{url} ({survey.error_at(url)})" for url in survey.responses)
    reason = f"{unreachable}: {errors}; start a member there, or correct --initial-cluster"
    return Plan(Action.WAIT, "missing-members", reason)


# -- The member has itself added


def _by_client_urls(settings: NodeSettings, disk: DiskState, survey: Survey) -> Plan:
    """`--join`."""
    response = survey.responses.get(JOIN_URLS, Response())
    if response.is_final:
        return Plan(Action.REFUSE, "cannot-join", response.error)
    # Once a cluster has responded, the attempts to join deal with its outages.
    if view := response.view or response.last_view:
        return _joining_itself(settings, disk, [view])
    if not response.error:
        return _ASKING
    reason = f"{','.join(settings.join)}: {response.error}"
    if survey.seconds > PeerTimeouts(settings.election_timeout).join_progress:
        return Plan(Action.REFUSE, "cannot-join", f"cannot join the cluster: {reason}")
    return Plan(
        Action.WAIT, "missing-members", f"{reason}; start a member there, or correct --join"
    )


def _by_founders(settings: NodeSettings, disk: DiskState, survey: Survey) -> Plan:
    """`--founders`, next to members that have a history."""
    views = list(survey.histories.values())
    if not has_heard_most(settings, survey):
        return _ASKING
    if any(one.differs_from(other, settings.founders) for one, other in combinations(views, 2)):
        shown = ", ".join(f"{view.cluster_id:x} at {url}" for url, view in survey.histories.items())
        reason = (
            f"the founders run different clusters ({shown}): keep the data of one cluster, and "
            "move the other data directories away"
        )
        return Plan(Action.WAIT, "two-clusters", reason, is_warning=True)
    own = initial_members(settings.founders, settings.cluster_token).get(settings.name)
    if own is not None and not disk.is_blank and all(view.awaits(own.id) for view in views):
        return _late_member()
    return _joining_itself(settings, disk, views)


def _joining_itself(settings: NodeSettings, disk: DiskState, views: list[ClusterView]) -> Plan:
    """A voter that has lost its data keeps its id.  Other members get a new one."""
    may_keep_id = not (disk.is_blank or (settings.replace and settings.join))
    for view in views:
        own = started_member(view, settings) if may_keep_id else None
        # A replica must not become a voter, unless it was promoted.
        if own and not own.is_learner and (not settings.replica or is_replica_id(own.id)):
            return _recover(settings, view, own)
    awaited = None if settings.replica else awaited_voter(views[0].members, settings.peer_urls)
    if awaited is not None:
        return _join_as(views[0], awaited)
    return Plan(Action.JOIN, "request", "it has no data, and has found a running cluster")
