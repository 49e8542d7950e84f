"""Which earlier copies resume, in every order in which their members may decide."""

from dataclasses import replace
from itertools import combinations, product

import pytest

from trioetcd import NodeSettings
from trioetcd.actors.cluster.member import Member
from trioetcd.actors.cluster.origin import EMPTY, Origin
from trioetcd.actors.cluster.view import ClusterView
from trioetcd.server.healing.identity import Identity
from trioetcd.server.healing.standing import Standing
from trioetcd.server.peer.direct_calls import CallerCheck
from trioetcd.server.startup.decision.rules import decide
from trioetcd.server.startup.disk_state import Condition, DiskState
from trioetcd.server.startup.plan import Action, Plan
from trioetcd.server.startup.survey import Response, Survey
from trioetcd.wire.replica_ids import replica_id

CLUSTER, ORIGIN, SETTINGS = 9, Origin(0, 42, is_settled=True), NodeSettings()
VOTERS = tuple(
    Member(number, (f"http://m{number}",), name=f"m{number}", client_urls=("http://x",))
    for number in range(1, 6)
)
EARLY, LATE = (2, 30), (3, 20)  # the term counts first


def report(member: int, voters: int = 3, **fields) -> Response:
    standing = Standing(ORIGIN, 0, 0, 0, {}, last_entry=EARLY, is_copy=True)._replace(**fields)
    view = ClusterView(CLUSTER, VOTERS[:voters], member)
    return Response(view, check=CallerCheck.ACCEPTED, standing=Standing.decode(standing.encode()))


def plan_of(
    own: int,
    last_entry,
    responses: dict[int, Response],
    voters=3,
    learners=(),
    seconds=0,
    settings=SETTINGS,
) -> Plan:
    disk = DiskState(
        Condition.LOG_INCOMPLETE,
        "short",
        Identity(own, CLUSTER),
        (*VOTERS[:voters], *learners),
        ORIGIN,
        log_fits_database=True,
        last_entry=last_entry,
    )
    by_url = {f"http://m{peer}": one for peer, one in responses.items() if peer != own}
    return decide(
        settings, disk, Survey(by_url, is_complete=True, seconds=seconds), is_embedded=False
    )


def running(logs: dict[int, tuple[int, int]], intact: set[int]) -> set[int]:
    """The intact members, and the copies that resume next to them."""
    count = len(logs)
    reports = {
        one: report(one, count, last_entry=logs[one], is_copy=one not in intact) for one in logs
    }
    plans = {one: plan_of(one, logs[one], reports, count) for one in logs.keys() - intact}
    assert {plan.action for plan in plans.values()} <= {Action.RESUME, Action.WAIT}
    return intact | {one for one, plan in plans.items() if plan.action is Action.RESUME}


@pytest.mark.quick(1)
@pytest.mark.parametrize("count", [2, 3, 4, 5])
def test_a_bare_majority_with_the_latest_log_runs_whichever_member_decides_first(count):
    majority = count // 2 + 1
    for entries, size in product(product((EARLY, LATE), repeat=count), range(majority)):
        logs = dict(enumerate(entries, 1))
        for intact in map(set, combinations(logs, size)):
            chosen = running(logs, intact)
            assert len(chosen) == majority
            assert max(logs[one] for one in chosen) == max(entries)
            assert all(running(logs, intact | {first}) == chosen for first in chosen - intact)


@pytest.mark.parametrize(
    ("third", "words"),
    [
        (Response(error="connection refused"), "m3 (connection refused)"),
        (replace(report(3), check=None, standing=None), "m3 (it has not reported its log)"),
        (report(3, token=7, last_entry=(3, 21)), "m3 has the latest writes"),
        (report(3, voters=0), "m3 (its database is damaged"),
        (report(3, origin=ORIGIN._replace(first=43)), "m3 (it has another lineage)"),
        (report(3, voters=4), "m3 (it lists other voters)"),
    ],
)
def test_the_latest_copy_waits_for_a_voter_that_it_cannot_compare_itself_with(third, words):
    plan = plan_of(1, LATE, {2: report(2), 3: third})
    assert plan.action is Action.WAIT
    assert words in plan.reason


@pytest.mark.parametrize(
    ("fields", "action"),
    [
        ({"last_entry": LATE}, Action.WAIT),
        ({"last_entry": LATE, "is_replica": True}, Action.RESUME),
        ({"last_entry": EARLY}, Action.RESUME),
    ],
)
def test_copies_wait_next_to_a_learner_with_later_writes(fields, action):
    assert plan_of(3, EARLY, {1: report(1), 2: report(2), 4: report(4, **fields)}).action is action


@pytest.mark.parametrize(
    "peer",
    [
        Response(ClusterView(CLUSTER, VOTERS[:3])),  # Go's etcd
        replace(report(2), check=CallerCheck.FOREIGN, standing=None),
        replace(report(2), check=CallerCheck.REMOVED, standing=None),
    ],
)
def test_a_copy_abstains_if_a_peer_cannot_compare_logs_or_refuses_it(peer):
    assert plan_of(1, LATE, {2: peer}).lost_log


@pytest.mark.parametrize(
    ("following", "seconds", "abstains"),
    [((2, 3), 0, True), ((3,), 0, False), ((3,), 4, True), ((2,), 4, False)],
)
def test_a_copy_abstains_only_for_a_leader_that_will_stay(following, seconds, abstains):
    responses = {peer: report(peer, leader=3, is_copy=False) for peer in following}
    assert bool(plan_of(1, LATE, responses, seconds=seconds).lost_log) is abstains


def test_copies_resume_next_to_a_learner_that_remembers_a_former_leader():
    learner = report(4, leader=1, is_copy=False)
    assert plan_of(3, EARLY, {1: report(1), 2: report(2), 4: learner}).action is Action.RESUME


def test_a_copy_does_not_count_on_a_leader_that_needs_its_vote():
    leader = report(2, voters=2, leader=2, is_copy=False, last_entry=LATE)
    assert plan_of(1, EARLY, {2: leader}, voters=2).action is Action.WAIT


@pytest.mark.parametrize(
    "without_log",
    [
        lambda member: Response(ClusterView(0)),  # it is empty, and has not decided yet
        lambda member: report(member, token=7, is_copy=False),
        lambda member: report(member, origin=Origin(EMPTY), is_copy=False),
    ],
)
def test_a_voter_without_a_log_neither_counts_nor_blocks_a_majority(without_log):
    assert plan_of(1, EARLY, {2: report(2), 3: without_log(3)}).action is Action.RESUME
    assert plan_of(1, LATE, {2: without_log(2), 3: without_log(3)}).action is Action.WAIT


def test_copies_wait_for_a_learner_that_has_run():
    others, learner = {2: report(2), 3: report(3)}, replace(VOTERS[3], is_learner=True)
    assert "waits for m4" in plan_of(1, LATE, others, learners=[learner]).reason
    unstarted = learner.with_attributes("", ())
    assert plan_of(1, LATE, others, learners=[unstarted]).action is Action.RESUME


def test_copies_wait_for_a_voter_that_has_never_run_but_not_for_a_replica():
    others = {peer: report(peer, voters=4) for peer in (2, 3)}
    unstarted = VOTERS[3].with_attributes("", ())
    assert "waits for 4" in plan_of(1, LATE, others, learners=[unstarted]).reason
    replica = replace(VOTERS[3], id=replica_id(1), is_learner=True)
    assert (
        plan_of(1, LATE, {2: report(2), 3: report(3)}, learners=[replica]).action is Action.RESUME
    )


def test_the_lobby_of_one_empty_member_does_not_speak_for_another_member():
    responses = {2: report(2, 5), 3: report(3, 5), 4: Response(ClusterView(0))}
    assert "waits for m5" in plan_of(1, LATE, responses, voters=5).reason


def test_an_abstainer_holds_nothing_up_with_its_member_list_or_with_an_equally_late_log():
    abstainer = report(2, voters=0, token=7, last_entry=LATE)
    assert plan_of(1, EARLY, {2: abstainer, 3: report(3, last_entry=LATE)}).action is Action.RESUME


def test_the_wait_for_a_leaders_followers_grows_with_the_election_timeout():
    slow = NodeSettings(election_timeout=5)
    responses = {3: report(3, leader=3, is_copy=False)}
    assert [
        bool(plan_of(1, LATE, responses, seconds=at, settings=slow).lost_log) for at in (11, 12)
    ] == [False, True]
