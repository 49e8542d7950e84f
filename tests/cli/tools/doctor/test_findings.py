"""Findings that repeat for each member are merged, and commands are told apart from words."""

from dataclasses import replace

import pytest

from tests.cli.tools.doctor.samples import GOOD, NOW, cluster, member, said_of
from trioetcd.cli.tools.doctor.advice import Shell
from trioetcd.cli.tools.doctor.diagnosis import diagnose
from trioetcd.cli.tools.doctor.findings import Finding, Severity, grouped


def findings_of(*members):
    facts = cluster(*members)
    return grouped(diagnose(facts, [], NOW))


def test_a_finding_of_several_members_is_shown_once_with_the_evidence_of_each():
    changes = GOOD.replace("seen_total 1", "seen_total %d")
    [finding] = findings_of(member(2, changes % 5), member(3, changes % 7))
    assert finding.what == "m2, m3 have seen the leader change often"
    assert finding.evidence == "m2: 5 times since it started; m3: 7 times since it started"
    assert len(finding.fix) == 1
    [finding] = findings_of(*(member(number, leader=0) for number in (1, 2, 3)))
    assert (finding.what, finding.evidence) == ("m1, m2, m3 know of no leader", "term 4")


def test_commands_that_differ_are_all_kept_whatever_the_names_are():
    names = {2: "a", 3: "a (b"}
    [finding] = findings_of(*(replace(member(n), name=names[n], is_learner=True) for n in names))
    assert finding.what == "a, a (b are learners"
    assert [step[-9:] for step in finding.fix] == ["promote 2", "promote 3"]


def test_findings_of_other_severities_or_words_stay_apart():
    found = [
        Finding.about(Severity.CRITICAL, ("the certificate of ", "m1", " has ended"), "x", ()),
        Finding.about(Severity.WARNING, ("the certificate of ", "m2", " has ended"), "x", ()),
        Finding.about(Severity.WARNING, ("the certificate of ", "m3", " ends in 2 days"), "x", ()),
        *[Finding(Severity.WARNING, "m10 is slow", "x")] * 2,
    ]
    assert grouped(found) == found


@pytest.mark.parametrize(
    "pieces",
    [
        ["", "trioetcd ctl reclaim", ""],
        ["stop it, and wait"],
        ["see ", "trioetcd manual copies 'Two lineages'", ", and wait"],
        ["delete some (", "trioetcd ctl del PREFIX --prefix", "), or wait"],
        ["first: ", "trioetcd util certs init", ", then: ", "trioetcd ctl defrag", "; done"],
        [
            "",
            "trioetcd ctl member remove 1 && trioetcd ctl member add 'a; (b), c' --peer-urls=x,y",
            "",
        ],
    ],
)
def test_the_commands_in_a_comment_are_found(pieces):
    shell = Shell("/opt/trioetcd", "ETCDCTL_CACERT='a, b' ", " --endpoints=x,y")
    step = shell.runnable(f"#   {''.join(pieces)}")
    assert shell.pieces(step) == [shell.runnable(piece) for piece in pieces]
    assert shell.pieces("ls; ls") == ["", "ls; ls", ""]
    assert " trioetcd " not in step


def test_no_new_cluster_is_advised_while_a_member_leads():
    [finding] = findings_of(member(3, leader=0))
    assert finding.what == "m3 knows of no leader"
    assert "force-new-cluster" not in " ".join(finding.fix)


@pytest.mark.parametrize(
    ("step", "merged"),
    [
        ("# check its log", "# for each of them: check its log"),
        ("# it is running", "# each of them is running"),
        ("# check the network", "# check the network"),
        ("trioetcd ctl del it", "trioetcd ctl del it"),
    ],
)
def test_a_step_for_several_members_does_not_speak_of_one(step: str, merged: str):
    found = [Finding.about(Severity.WARNING, ("", name, " is down"), "", (step,)) for name in "ab"]
    assert grouped(found)[0].fix == (merged,)
    assert grouped(found[:1])[0].fix == (step,)


def test_a_database_above_its_quota_is_not_called_nearly_full():
    over = member(3, GOOD.replace("2147483648", "900"), dbSize=1000)
    assert "the database of m3 has outgrown its quota" in said_of(cluster(over))
