"""`trioetcd ctl migrate check`: what keeps a cluster of etcd from being moved, and what to do."""

import datetime
import json

import pytest

from tests.cli.ctl.terminal import Terminal, open_terminal
from tests.cli.tools.doctor.samples import GOOD, cluster, member
from tests.interop.processes import running
from trioetcd.cli.tools.doctor.findings import Severity
from trioetcd.cli.tools.doctor.migrate import has_v2_keys, obstacles, order
from trioetcd.cli.util.certificates import authority, issue, new_key

GO = 'etcd_server_go_version{server_go_version="go1.16"} 1\n' + GOOD


def found(*others, v2_keys=()):
    """All that is said of three members of 3.5.30, but for those in the place of the last ones."""
    facts = cluster(*(member(number, GO, version="3.5.30") for number in (1, 2, 3)))
    facts.members[3 - len(others) :] = others
    return {one.what: one for one in obstacles(facts, v2_keys)}


def test_a_healthy_cluster_only_needs_disk_space():
    [(what, advice)] = found().items()
    assert what == "the migration needs free space in the data directory"
    assert advice.severity is Severity.ADVICE


@pytest.mark.parametrize(
    ("version", "severity", "words"),
    [
        ("3.3.27", Severity.CRITICAL, "too old"),
        ("3.5.1", Severity.ADVICE, "can lose changes when it is killed"),
        ("3.7.1", Severity.ADVICE, "--reported-version"),
        ("3.8.0", Severity.WARNING, "not tested"),
    ],
)
def test_releases(version, severity, words):
    said = found(member(3, GO, version=version))
    [finding] = [one for what, one in said.items() if words in what]
    assert (finding.severity, version in finding.evidence) == (severity, True)
    assert ("the cluster is in the middle of an upgrade" in said) == (version != "3.5.1")


def test_the_leader_is_moved_last_and_what_was_moved_not_again():
    facts = cluster(*(member(number, GO, version="3.5.30", leader=2) for number in (1, 2, 3)))
    assert order(facts) == ["m1", "m3", "m2"]
    facts.members[0] = member(1, leader=2)
    assert order(facts) == ["m3", "m2"]


def test_what_is_to_be_done_before():
    assert found(v2_keys=["m1"])["the cluster holds keys of the v2 API, which trioetcd cannot keep"]
    learner = member(3, GO, version="3.5.30")
    learner.is_learner = True
    assert "learner" in str(found(learner))
    small = member(3, GO.replace("2147483648", "1000000"), version="3.5.30")
    assert "--quota-backend-bytes" in found(small)["members have different flags"].evidence


def test_a_page_of_v2_keys():
    node = {"action": "get", "node": {"dir": True}}
    assert not has_v2_keys(json.dumps(node).encode())
    node["node"]["nodes"] = [{"key": "/old", "value": "x"}]
    assert has_v2_keys(json.dumps(node).encode())
    for nonsense in (b"404 page not found", b"[]", b'{"node": null}'):
        assert not has_v2_keys(nonsense)


@pytest.mark.realtime
async def test_a_cluster_of_etcd_can_be_moved(tmp_path):
    with running("etcd-3.4.23", tmp_path) as server:
        check = ("--endpoints", f"http://{server.address}", "migrate", "check")
        done = await Terminal(None).run(*check, "--", "--name=a", "--enable-v2")
        assert (done.status, done.err) == (0, "")
        assert "--enable-v2 has no effect" in done.out
        assert "trioetcd util migrate --in-place DATA_DIR" in done.out
        done = await Terminal(None).run(*check, "--", "--nonsense")
        assert (done.status, "does not accept these flags" in done.out) == (2, True)


@pytest.mark.slow
async def test_a_members_certificates_are_validated_with_its_flags(tmp_path):
    now = datetime.datetime.now(datetime.UTC)
    ca = authority("ca", "ecdsa", 100, now)
    pair = issue(ca, "m", ["10.0.0.1"], server=True, key=new_key("ecdsa"), days=50, now=now)
    (tmp_path / "m.pem").write_bytes(pair.certificate)
    (tmp_path / "m-key.pem").write_bytes(pair.key)
    flags = [f"--{kind}-client-urls=https://10.0.0.2:2379" for kind in ("listen", "advertise")] + [
        f"--key-file={tmp_path}/m-key.pem"
    ]
    async with open_terminal() as terminal:
        done = await terminal.run("migrate", "check")
        assert done.out.endswith("all members run trioetcd already\n")
        check = ("migrate", "check", "-w", "json", "--", *flags)
        done = await terminal.run(*check, f"--cert-file={tmp_path}/m.pem")
        assert done.status == 1
        assert "10.0.0.2" in str(json.loads(done.out))
        done = await terminal.run(*check, "--cert-file=/none")
        assert done.status == 2
        assert "/none" in str(json.loads(done.out))
