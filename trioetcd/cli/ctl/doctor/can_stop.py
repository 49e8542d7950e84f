"""Decides whether the cluster keeps serving if one member stops.

Pure: facts in, verdict out.  The answer is yes only on evidence, so a voter that could not be
checked does not count.  The other voters must include a majority of *all* voters, each of which

- has answered under its own ID, since two URLs may lead to the same process;
- has just applied a new log entry, which shows that it is caught up and reaches the leader;
- has neither a full disk nor one that hangs.

Unless the leader is among them, they have to elect one, so they must also be connected to each
other.  Nothing is reserved: two callers can get a yes for different members at the same time.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import combinations, permutations

from trioetcd.cli.ctl.doctor.disk_space import is_aside
from trioetcd.cli.ctl.doctor.findings import name_of
from trioetcd.cli.ctl.monitor.cluster_facts import ClusterFacts, MemberFacts


@dataclass(frozen=True)
class Verdict:
    can_stop: bool
    reason: str
    faults: tuple[str, ...] = ()  # of other members; a large cluster may tolerate them
    unchecked: tuple[str, ...] = ()


def decide(facts: ClusterFacts, member_id: int) -> Verdict:
    """Whether this voter, learner or replica can stop."""
    if facts.list_error:
        reason = "the voters are unknown, so give another voter's own address in --endpoints"
        return Verdict(False, reason, (), (f"the members: {facts.list_error}",))
    others = sorted(
        (one for one in facts.members if one.member_id not in (0, member_id)), key=name_of
    )
    voters = [one for one in others if not one.is_learner]
    faults = [f"{name_of(one)} {why}" for one in voters if (why := _fault(one))]
    faults += [
        f"{one.ID:x} has never started" for one in facts.unstarted_voters if member_id != one.ID
    ]
    candidates = [one for one in voters if not _fault(one)]
    unchecked = [f"{name_of(one)}: {why}" for one in candidates if (why := _why_unknown(one))]
    ready = [one for one in candidates if not _why_unknown(one)]
    unchecked += _unchecked_disks(ready)
    unchecked += [f"{endpoint}, which is not in the member list" for endpoint in facts.outsiders]

    needed = facts.voter_count // 2 + 1
    can_stop = len(ready) >= needed
    names = ", ".join(map(name_of, ready))
    if not can_stop:
        names = f"only {names}" if ready else "none"
    reason = (
        f"a majority needs {needed} of {facts.voter_count} voters; "
        f"caught up and serving without it: {names}"
    )
    if can_stop and not any(map(_leads, ready)):
        for one, peer in permutations(ready, 2):
            if one.metrics is None:
                unchecked.append(f"whether {name_of(one)} reaches {name_of(peer)}: no metrics")
            elif not _reaches(one, peer):
                faults.append(f"{name_of(one)} is not connected to {name_of(peer)}")
        if not any(map(_are_connected, combinations(ready, needed))):
            can_stop, reason = False, "the other voters may be unable to elect a leader"
    if can_stop and facts.alarms:
        kinds = " and ".join(sorted({kind for _, kind in facts.alarms}))
        can_stop, reason = False, f"the cluster refuses writes already, under the alarm {kinds}"
    return Verdict(can_stop, reason, tuple(faults), tuple(unchecked))


def _fault(one: MemberFacts) -> str:
    if one.has_hung_disk:
        return "has a disk that hangs or fails"
    if is_aside(one):
        return "is low on disk space"
    if one.status is not None and not one.status.leader:
        return "knows of no leader"
    if one.has_commit_timeout:
        return "has not applied a new log entry in time"
    return ""


def _why_unknown(one: MemberFacts) -> str:
    if one.status is None:
        return one.error or "it has given no status"
    if one.status.header.member_id != one.member_id:
        return f"another member answers at {one.endpoint}; name all members with --endpoints"
    if not one.has_committed:
        return one.commit_error or "it was not asked to apply an entry"
    return ""


def _unchecked_disks(ready: list[MemberFacts]) -> Iterator[str]:
    """The log's disk has just worked, which is all that the next writes need."""
    if names := ", ".join(name_of(one) for one in ready if one.disk_stall is None):
        yield f"whether the database's disk hangs on {names}, whose metrics do not say"


def _leads(one: MemberFacts) -> bool:
    return one.status is not None and one.status.leader == one.member_id


def _reaches(one: MemberFacts, peer: MemberFacts) -> bool:
    remote = f"{peer.member_id:x}"
    return bool(one.metrics and one.metrics.number("etcd_network_active_peers", Remote=remote))


def _are_connected(voters: tuple[MemberFacts, ...]) -> bool:
    return all(_reaches(one, peer) for one, peer in permutations(voters, 2))
