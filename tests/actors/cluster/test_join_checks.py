"""Which members a joining one removes, and which peer URLs it may advertise."""

import pytest

from trioetcd.actors.cluster.change_checks import new_member
from trioetcd.actors.cluster.join_checks import (
    JoinRefused,
    awaited_voter,
    check_peer_urls,
    predecessors,
)
from trioetcd.actors.cluster.member import Member

HERE, THERE = ("http://new:2380",), ("http://there:2380",)
OWN = Member(7, HERE, name="new")
FIRST = Member(1, ("http://first:2380",), name="first")


@pytest.mark.parametrize(
    ("member", "plain", "replacing"),
    [
        (Member(2, HERE, is_learner=True), "removed", "removed"),
        (Member(2, HERE), "removed", "removed"),
        (Member(7, THERE, is_learner=True), "removed", "removed"),
        (Member(2, THERE, is_learner=True), "stays", "stays"),
        (Member(2, HERE, is_learner=True, name="new"), "removed", "removed"),
        (Member(2, THERE, is_learner=True, name="new"), "refused", "removed"),
        (Member(2, HERE, name="new"), "refused", "removed"),
        (Member(2, THERE, name="new"), "refused", "removed"),
        (Member(2, HERE, name="other"), "refused", "refused"),
        (Member(2, HERE, is_learner=True, name="other"), "refused", "refused"),
    ],
)
def test_a_started_voter_is_removed_only_by_name_and_with_replace(member, plain, replacing):
    def fate(replace: bool) -> str:
        try:
            found = predecessors([FIRST, member], OWN, replace=replace)
        except JoinRefused:
            return "refused"
        return {(): "stays", (member,): "removed"}[tuple(found)]

    assert (fate(False), fate(True)) == (plain, replacing)


def test_an_ambiguous_name_replaces_no_member():
    twins = [Member(2, HERE, name="new"), Member(3, THERE, name="new")]
    with pytest.raises(JoinRefused, match="several members"):
        predecessors([FIRST, *twins], OWN, replace=True)


def test_only_the_unstarted_second_of_two_voters_keeps_its_id():
    added = Member(2, HERE)
    assert awaited_voter([FIRST, added], HERE) is added
    assert awaited_voter([FIRST, added, Member(3, THERE, name="third")], HERE) is None
    assert awaited_voter([FIRST, Member(2, HERE, name="new")], HERE) is None


@pytest.mark.parametrize("host", ["LocalHost", "127.0.1.1", "0.0.0.0", "[::1]", "[0::0]"])
def test_a_local_peer_url_is_refused_unless_the_cluster_is_local_too(host):
    urls = (f"http://{host}:2380",)
    check_peer_urls([Member(1, ("http://127.0.0.1:1",), name="first")], urls)
    check_peer_urls([FIRST], (*urls, *HERE))
    with pytest.raises(JoinRefused, match="cannot reach"):
        check_peer_urls([FIRST], urls)


@pytest.mark.slow
def test_the_mark_for_promotion_survives_in_etcds_form_of_a_member():
    for second in range(1000):
        plain = new_member(HERE, is_learner=True, unix_seconds=second)
        marked = new_member(HERE, is_learner=True, unix_seconds=second, auto_promote=True)
        assert not plain.is_auto_promoted
        assert Member.from_json(marked.to_json()).is_auto_promoted
        assert marked.to_json() == plain.to_json().replace(b"%d" % plain.id, b"%d" % marked.id)
