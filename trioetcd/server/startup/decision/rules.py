"""Decides how a member starts, from its settings, its data directory, and its peers' responses.

Pure.  The first call gets an empty survey; while the plan is to wait, the member asks its peers and
calls again.  docs/internals/startup.md has all rules in one table, under the names used here.
"""

from __future__ import annotations

from collections.abc import Iterator

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.urls import share_url
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.healing.healer import LAST_RESORT, without_healing
from trioetcd.server.healing.identity import Identity
from trioetcd.server.peer.direct_calls import CallerCheck
from trioetcd.server.startup.decision.earlier_copy import leaves_it_to_a_leader, why_copy_waits
from trioetcd.server.startup.decision.without_data import (
    decide_without_data,
    has_heard_most,
    started_member,
)
from trioetcd.server.startup.disk_state import Condition, DiskState
from trioetcd.server.startup.plan import Action, Plan, unless_cluster_runs
from trioetcd.server.startup.survey import JOIN_URLS, Response, Survey
from trioetcd.server.storage.repair import without_repairs
from trioetcd.wire.replica_ids import has_replica_mark


def decide(settings: NodeSettings, disk: DiskState, survey: Survey, *, is_embedded: bool) -> Plan:
    if disk.condition is Condition.UNUSABLE:
        return Plan(Action.REFUSE, "unusable", disk.problem)
    if disk.is_blank and settings.force_new_cluster:
        reason = (
            "--force-new-cluster needs a member that has data, and this one has received none from "
            "its cluster: use the flag on another member, or start a new cluster by deleting "
            f"{settings.data_dir}"
        )
        return Plan(Action.REFUSE, "nothing-to-force", reason)
    if disk.condition is Condition.EMPTY or (disk.is_blank and settings.joins_itself):
        return decide_without_data(settings, disk, survey)
    is_checked = checks_replica(settings, disk, is_embedded=is_embedded)
    if is_checked and (plan := _for_replica(settings, disk, survey)) is not None:
        return plan
    can_do_without = disk.log_fits_database and (disk.is_alone or settings.force_new_cluster)
    if disk.condition is Condition.LOG_INCOMPLETE and not can_do_without:
        return _without_log(settings, disk, survey)
    return _with_log(settings, disk, survey)


def urls_to_ask(settings: NodeSettings, disk: DiskState) -> list[str]:
    """Where the survey begins: at the members that the data directory and the settings name."""
    urls = [url for peer in disk.peers if not peer.is_replica for url in peer.peer_urls]
    if settings.join:
        return [JOIN_URLS, *urls]
    others = (some for name, some in settings.bootstrap_cluster.items() if name != settings.name)
    return urls + [url for some in others for url in some]


def checks_replica(settings: NodeSettings, disk: DiskState, *, is_embedded: bool) -> bool:
    """Whether the voters have to compare this member's data with theirs before it starts."""
    has_data = disk.is_replica and not disk.is_blank
    return has_data and is_embedded and settings.replica and not settings.force_new_cluster


def _with_log(settings: NodeSettings, disk: DiskState, survey: Survey) -> Plan:
    """The member continues its own log."""
    if disk.database_problem and not settings.auto_repair:
        return Plan(Action.REFUSE, "repair-is-off", without_repairs(disk.database_problem))
    if settings.force_new_cluster:
        return _forced(settings, disk, survey)
    if disk.condition is Condition.LOG_INCOMPLETE:
        reason = (
            "its log is readable and it has no intact majority to recover from; later writes may "
            f"be missing, as in an earlier copy of its files ({disk.problem})"
        )
        action = Action.RECOVER if disk.database_problem else Action.RESUME
        return Plan(action, "earlier-copy", reason, is_warning=True)
    if disk.database_problem:
        return Plan(Action.RECOVER, "damaged-database", disk.database_problem, is_warning=True)
    return Plan(Action.RESUME, "intact", "the data directory is intact")


def _forced(settings: NodeSettings, disk: DiskState, survey: Survey) -> Plan:
    """A member that has joined as a replica may lack writes that running voters have."""
    reason = "--force-new-cluster is set; keep the former members stopped, and remove that flag"
    if disk.condition is Condition.LOG_INCOMPLETE:
        reason += f"; later writes may be missing ({disk.problem})"
    if disk.is_alone or not has_replica_mark(disk.member_id):
        return Plan(Action.FORCE, "forced", reason, is_warning=True)
    if not survey.is_complete:
        return Plan(Action.WAIT, "asking", "it checks that the former voters are down")
    if running := ", ".join(sorted(_running_voters(settings, disk, survey))):
        reason = (
            f"--force-new-cluster would begin a second cluster next to the running voters {running}"
            ", which may have later writes: start this member without that flag, or stop them first"
        )
        return Plan(Action.REFUSE, "voters-run", reason)
    return Plan(Action.FORCE, "forced", reason, is_warning=True)


def _running_voters(settings: NodeSettings, disk: DiskState, survey: Survey) -> set[str]:
    """The voters of this cluster that respond.  A member that demands a login may be one."""
    assert disk.identity is not None
    at_join = survey.responses.get(JOIN_URLS, Response())
    running = {f"at {','.join(settings.join)} ({at_join.error})"} if at_join.is_final else set()
    for url, view in survey.histories.items():
        responder = view.member(view.responder)
        if view.cluster_id == disk.identity.cluster_id and not (responder and responder.is_replica):
            running.add(url if responder is None else responder.name)
    return running


def _without_log(settings: NodeSettings, disk: DiskState, survey: Survey) -> Plan:
    """The member may have lost entries or a vote, and needs a new log from a leader."""
    problem = disk.problem
    if disk.is_alone or settings.force_new_cluster:
        reason = f"{problem}; no other member can heal this one: {LAST_RESORT}"
        return Plan(Action.REFUSE, "no-source", reason + unless_cluster_runs(settings))
    if not settings.auto_repair:
        return Plan(Action.REFUSE, "repair-is-off", without_healing(problem))
    if disk.is_copy_of_voter and not leaves_it_to_a_leader(disk, survey):
        return _next_to_other_copies(settings, disk, survey)
    identity = disk.identity or next(_listed_identities(settings, survey), None)
    if identity is not None:
        return Plan(Action.RECOVER, "incomplete-log", problem, True, identity, lost_log=problem)
    lost = f"{problem}; no remaining file has the IDs of this member and its cluster"
    remedy = "move its data directory away, and start it with --join URL --replace"
    if not urls_to_ask(settings, disk):
        reason = f"{lost}: {remedy}; if it has no peers, {LAST_RESORT}"
        return Plan(Action.REFUSE, "no-source", reason)
    reason = f"{lost}: start a member that knows it by its name and its peer URLs, or {remedy}"
    return Plan(Action.WAIT, "unknown-ids", reason, is_warning=True)


def _next_to_other_copies(settings: NodeSettings, disk: DiskState, survey: Survey) -> Plan:
    found = f"its log is incomplete or an earlier copy ({disk.problem})"
    if not has_heard_most(settings, survey):
        return Plan(Action.WAIT, "asking", f"{found}, and it asks the other members for theirs")
    if awaited := why_copy_waits(disk, survey):
        return Plan(Action.WAIT, "other-logs", f"{found}; {awaited}", is_warning=True)
    return _with_log(settings, disk, survey)


def _listed_identities(settings: NodeSettings, survey: Survey) -> Iterator[Identity]:
    for view in survey.views.values():
        if own := started_member(view, settings):
            yield Identity(own.id, view.cluster_id)


def _for_replica(settings: NodeSettings, disk: DiskState, survey: Survey) -> Plan | None:
    """The plan of an embedded replica with data, or None if it continues with them.

    It gives its data up only when a voter confirms that the cluster has them.  A cluster that is
    down, or was restored, forced or bootstrapped again, may lack what this directory holds.
    """
    checks = {one.check for one in survey.responses.values()} - {None}
    listed = list(_as_listed_by_accepting_voters(disk, survey))
    is_removed = CallerCheck.REMOVED in checks
    stays = any(
        not own.is_replica or share_url(own.peer_urls, settings.peer_urls) for own in listed
    )
    if stays and not is_removed and has_heard_most(settings, survey):
        return None
    if survey.is_complete and survey.callers and not survey.views:
        return None  # the voters connect to it, and only the opposite direction fails
    if not (survey.is_complete and checks):
        reason = "no voter has confirmed yet that this replica is still a member; start the voters"
        return Plan(Action.WAIT, "asking", reason)
    has_moved = any(own.name == settings.name for own in listed)  # else another one has its id
    # One denial counts: a voter that was healed or has dropped its log cannot tell.  Without the
    # origin, any cluster with these ids would confirm.
    if CallerCheck.FOREIGN in checks or not (disk.origin.first and (is_removed or has_moved)):
        reason = (
            "the cluster lacks writes of this replica, or cannot confirm that it has them: it may "
            "have been restored, forced, rolled back or bootstrapped again; to join it, delete the "
            f"data directory {settings.data_dir}"
        )
        return Plan(Action.REFUSE, "replica-has-more", reason)
    reason = "this replica has left or has a new peer URL, and the cluster has all of its data"
    return Plan(Action.JOIN, "replica-returns", reason)


def _as_listed_by_accepting_voters(disk: DiskState, survey: Survey) -> Iterator[Member]:
    for url, view in survey.views.items():
        own = view.member(disk.member_id)
        if own is not None and survey.responses[url].check is CallerCheck.ACCEPTED:
            yield own
