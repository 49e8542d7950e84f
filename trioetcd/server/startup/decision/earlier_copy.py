"""The part of a startup's decision for a voter whose log and database are an earlier copy.

Such a member has lost writes, and normally recovers from a leader.  If most voters were rolled
back, there will never be one.  So once all voters have reported their logs, the latest copies
resume, but only as many as a majority needs.  A candidate then needs every vote, so the latest log
wins, and no member has applied an entry that the leader lacks.  The other copies recover from it.

A copy that has resumed reports an intact log.  That does not change which of the others resume, so
the members may decide at different moments.

Pure.
"""

from __future__ import annotations

from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.origin import Relation, relation
from trioetcd.actors.raft.types import NodeID
from trioetcd.server.healing.standing import Standing
from trioetcd.server.peer.direct_calls import CallerCheck
from trioetcd.server.startup.disk_state import DiskState
from trioetcd.server.startup.survey import Response, Survey

_ELECTION = "it waits for an election: keep the other voters running and able to reach each other"
_FORCE = (
    "or stop all members and restart the one with the latest data with --force-new-cluster, which "
    "gives up any later writes"
)


def leaves_it_to_a_leader(disk: DiskState, survey: Survey) -> bool:
    """Whether the cluster has a leader without this member, or a peer cannot compare logs."""
    for url, view in survey.histories.items():
        response = survey.responses[url]
        runs_etcd = not view.responder
        if runs_etcd or response.check in (CallerCheck.REMOVED, CallerCheck.FOREIGN):
            return True
        # The leader of two voters is about to step down.
        others = [voter for voter in view.voters if voter.id != disk.member_id]
        if response.standing and response.standing.leader and 2 * len(others) > len(view.voters):
            return True
    return False


def why_copy_waits(disk: DiskState, survey: Survey) -> str:
    """What the member waits for, and what ends the wait; empty if it resumes."""
    voters = disk.voters
    obstacles = [
        f"{voter.name or format(voter.id, 'x')} ({obstacle})"
        for voter in disk.peers
        if voter.id in voters and (obstacle := _obstacle(voter, disk, survey))
    ]
    if obstacles:
        return (
            f"it needs a leader, or the logs of all voters, and waits for {', '.join(obstacles)}: "
            f"start every voter with its data or its own copy, {_FORCE}"
        )
    logs = _standings(disk, survey)
    if any(standing.leader for standing in logs.values()):
        return _ELECTION  # that leader has to step down first: it counts on the lost entries
    latest = max(logs, key=lambda member: (logs[member].last_entry, member in voters))
    if latest not in voters:
        return (
            f"member {latest:x} has later writes than all voters of this copy: stop that member "
            f"and move its data directory away, {_FORCE}"
        )
    ranked = sorted(voters, key=lambda one: (not logs[one].is_copy, logs[one].last_entry, one))
    if disk.member_id in ranked[-(len(voters) // 2 + 1) :]:
        return ""
    return _ELECTION


def _obstacle(voter: Member, disk: DiskState, survey: Survey) -> str:
    """Why this voter's log cannot be compared with this member's; empty if it can."""
    for url, view in survey.views.items():
        theirs = survey.responses[url].standing
        if view.responder != voter.id or theirs is None:
            continue
        if theirs.token or relation(disk.origin, theirs.origin) is not Relation.SAME:
            return "it has no usable log of this cluster"
        return "" if {one.id for one in view.voters} == disk.voters else "it lists other voters"
    errors = (survey.responses.get(url, Response()).error for url in voter.peer_urls)
    return next(filter(None, errors), "it has not reported its log")


def _standings(disk: DiskState, survey: Survey) -> dict[NodeID, Standing]:
    """The logs of this member and its peers.  A replica protects its later writes by itself."""
    found = {disk.member_id: disk.standing}
    for url, view in survey.views.items():
        theirs = survey.responses[url].standing
        if theirs is not None and not theirs.is_replica:
            found[view.responder] = theirs
    return found
