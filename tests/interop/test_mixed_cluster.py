"""Members of etcd and of trioetcd in one cluster, as it is while a cluster moves."""

import json
from collections import Counter
from collections.abc import Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import closing
from functools import partial
from itertools import pairwise
from pathlib import Path
from urllib.request import urlopen

import pytest
import trio
from packaging.version import Version

from tests.cli.ctl.terminal import Terminal
from tests.free_port import free_port
from tests.interop.etcd_programs import EtcdFailed
from tests.interop.moving_cluster import MovingCluster, moving_cluster
from tests.interop.peer_cut import PeerCut
from tests.interop.processes import GO, READY_SECONDS, Server
from tests.polling import wait_until
from trioetcd.actors.backend.buckets import KEY
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.blocking import open_client
from trioetcd.errors import EtcdError

INITIAL_CHECK = "--experimental-initial-corrupt-check"
SNAPSHOT_COUNT = 10  # entries
TRANSFERS = 5  # of the lead
CHECKS = [
    INITIAL_CHECK,
    "--experimental-corrupt-check-time=1s",
    f"--snapshot-count={SNAPSHOT_COUNT}",
]


@pytest.fixture(params=GO)
def cluster(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MovingCluster]:
    """m1 and m2 of etcd, m3 of trioetcd."""
    with moving_cluster([request.param] * 2 + ["trioetcd"], tmp_path) as (cluster, load):
        load.stop()
        yield cluster


@pytest.mark.parametrize(
    ("kind", "leader", "changed"),
    [("etcd-3.4.23", "m1", "m3"), ("etcd-3.5.1", "m1", "m3"), ("etcd-3.5.1", "m3", "m2")],
)
def test_corruption_is_detected_by_either_kind(
    kind: str, leader: str, changed: str, tmp_path: Path
):
    with moving_cluster([kind] * 2 + ["trioetcd"], tmp_path, CHECKS) as (cluster, load):
        load.stop()
        cluster.etcdctl("put", "victim", "as it was written")
        for number in range(SNAPSHOT_COUNT):  # else 3.5.1 knows no members to compare with
            cluster.etcdctl("put", str(number), "")
        cluster.lead(leader)
        server = cluster.members[changed]
        server.stop()
        change(server, b"as it was written", b"as it was changed")
        with pytest.raises(EtcdFailed, match="found data inconsistency with peers"):
            server.start()
        server.flags.remove(INITIAL_CHECK)
        server.start()
        wanted = f"memberID:{int(cluster.ids()[changed], 16)} alarm:CORRUPT"
        if kind == "etcd-3.4.23":
            wanted = "alarm:CORRUPT"  # its alarms name nobody
        wait_until(lambda: wanted in cluster.etcdctl("alarm", "list"), READY_SECONDS)


def change(server: Server, old: bytes, new: bytes) -> None:
    """Other bytes of the same length in a stopped member's database, which it cannot notice.

    etcd has no checksums, and ours are kept up to date by a commit of the engine.
    """
    folder = server.data_dir / "member/snap"
    if not (folder / "db.lmdb").exists():
        data = (folder / "db").read_bytes()
        assert old in data
        (folder / "db").write_bytes(data.replace(old, new))
        return
    with closing(LMDBEngine(folder)) as engine:
        [(key, row)] = [one for one in engine.scan(KEY, b"", None, 1 << 30) if old in one[1]]
        engine.begin()
        engine.write(KEY, [(key, row.replace(old, new))])
        engine.commit()


async def test_mixed_operation_is_reported_only_at_a_terminal(cluster: MovingCluster):
    patience = f"--dial-timeout={READY_SECONDS}s", f"--command-timeout={READY_SECONDS}s"
    arguments = ("--endpoints", ",".join(cluster.endpoints), *patience, "member", "list")
    shown = await Terminal(None, is_terminal=True).run(*arguments)
    assert shown.err == (
        "the cluster is moving between etcd and trioetcd: etcd runs m1, m2; trioetcd runs m3\n"
    )
    piped = await Terminal(None).run(*arguments)
    assert (piped.out, piped.err) == (shown.out, "")
    found = await Terminal(None).run(*arguments[:2], "doctor")
    assert "moving between etcd and trioetcd (etcd runs m1, m2; trioetcd runs m3)" in found.out


def test_passwords_set_at_either_kind_are_valid_at_all_members(tmp_path: Path):
    """etcd 3.4 ignores hashes of passwords in entries: it would take an empty one."""
    with moving_cluster(["etcd-3.4.23", "trioetcd"], tmp_path) as (cluster, load):
        load.stop()
        urls = cluster.endpoints
        for url in urls:
            with open_client(url) as client:
                client.auth.add_user(url, "first")
                client.auth.add_user(f"{url} changed", "first")
                client.auth.change_password(f"{url} changed", "second")
        cluster.etcdctl("user", "add", "root:secret")
        cluster.etcdctl("user", "grant-role", "root", "root")
        cluster.etcdctl("auth", "enable")
        for url in urls:
            for made_at in urls:
                for user, right in ((made_at, "first"), (f"{made_at} changed", "second")):
                    with open_client(url, user=user, password=right) as client:
                        client.log_in()
                    with (
                        pytest.raises(EtcdError, match="invalid user ID or password"),
                        open_client(url, user=user, password="wrong") as client,
                    ):
                        client.log_in()


def test_either_kind_takes_the_lead_and_promotes_a_learner(cluster: MovingCluster):
    for leader, new in (("m3", cluster.members["m1"].kind), ("m1", "trioetcd")):
        cluster.lead(leader)
        for server in cluster.members.values():
            server.etcdctl("put", "led by", leader)
        learner = cluster.add(new, "--learner")
        number = cluster.ids()[learner]
        asked = cluster.members["m2" if leader == "m3" else "m3"]  # the other kind, which asks on
        promote = partial(asked.etcdctl, "member", "promote", number, check=False)
        wait_until(lambda promote=promote: promote().returncode == 0, READY_SECONDS)
        assert cluster.members[learner].etcdctl("get", "led by").stdout.split()[-1] == leader
        cluster.check_hashes()


def test_puts_through_etcd_are_not_lost_when_a_leader_of_trioetcd_goes(cluster: MovingCluster):
    """etcd itself loses them, and its clients wait for the request timeout."""
    with open_client(f"http://{cluster.members['m1'].address}") as client:
        answers = Counter()

        def put(until: Future[None]) -> None:
            while not until.done():
                try:
                    client.put("a", "")
                except EtcdError as error:
                    answers[str(error)] += 1
                else:
                    answers["put"] += 1

        with ThreadPoolExecutor(1) as pool:
            for _ in range(TRANSFERS):
                leader = cluster.add("trioetcd")
                cluster.lead(leader)
                put(pool.submit(cluster.remove, leader))
    assert answers.pop("put") > TRANSFERS
    # By a follower that knows no leader, at once.
    assert set(answers) <= {"raft proposal dropped (maybe applied)"}


@pytest.mark.parametrize(("kind", "leader"), [("etcd-3.4.23", "m3"), ("etcd-3.5.1", "m1")])
def test_a_cut_between_the_kinds_loses_nothing(kind: str, leader: str, tmp_path: Path):
    cut = PeerCut()
    with moving_cluster([kind] * 2 + ["trioetcd"], tmp_path, cut=cut) as (cluster, load):
        cluster.lead(leader)
        ids = cluster.ids()
        cut.begin({ids["m1"], ids["m2"]})
        put = ("put", "during", "the cut", "--command-timeout=2s")
        wait_until(
            lambda: cluster.members["m1"].etcdctl(*put, check=False).returncode == 0, READY_SECONDS
        )
        assert cluster.members["m3"].etcdctl(*put, check=False).returncode
        cut.end()
        cluster.check_hashes()
        load.stop()
        assert not load.lost()
    cut.close()


def test_etcd_joins_again_after_a_downgrade(tmp_path: Path):
    """Without etcd, and without the flag that holds it, the cluster's version is that of 3.6."""
    kind = "etcd-3.5.1"
    with moving_cluster([kind, "trioetcd"], tmp_path) as (cluster, load):
        load.stop()
        ours = cluster.members["m2"]
        cluster.remove("m1")
        held = ours.flags.pop()
        ours.stop()
        ours.start()
        wait_until(lambda: version(ours) == "3.6.0", READY_SECONDS)
        downgrade = ("--endpoints", ours.address, "downgrade", "enable", "3.5")
        assert trio.run(Terminal(None).run, *downgrade).status == 0
        ours.flags.append(held)
        ours.stop()
        ours.start()
        wait_until(lambda: version(ours) == "3.5.0", READY_SECONDS)
        cluster.add(kind)
        cluster.check_hashes()


@pytest.mark.parametrize("kind", GO)
def test_a_new_cluster_forms_before_its_last_member_starts(kind: str, tmp_path: Path):
    """Until then the cluster has no version that says which entries its members can read."""
    cluster = MovingCluster(tmp_path)
    cluster.release = kind.removeprefix("etcd-")
    cluster.urls = {name: f"http://127.0.0.1:{free_port()}" for name in ("m1", "m2", "m3")}
    *first, last = map(cluster._server, cluster.urls, (kind, "trioetcd", kind), strict=False)
    try:
        with ThreadPoolExecutor(2) as pool:
            list(pool.map(Server.start, first))
        last.start()
        cluster.check_hashes()
    finally:
        for server in cluster.members.values():
            server.kill()


def can_downgrade(old: str, new: str) -> bool:
    """etcd goes back by one minor version at a time, and only since 3.6."""
    older, newer = (int(GO[kind].removeprefix("3.")) for kind in (old, new))
    return older + 1 == newer >= 6


@pytest.mark.parametrize(
    ("old", "new"),
    [
        pair
        for pair in pairwise(sorted(GO, key=lambda kind: Version(GO[kind])))
        if can_downgrade(*pair)
    ],
)
def test_etcd_is_downgraded_in_place_under_a_trioetcd_leader(old: str, new: str, tmp_path: Path):
    target = old.removeprefix("etcd-").rpartition(".")[0]
    with moving_cluster([new] * 2 + ["trioetcd"], tmp_path) as (cluster, load):
        load.stop()
        theirs, _, ours = cluster.members.values()
        cluster.wait_for_version()
        cluster.lead("m3")
        downgrade = ("--endpoints", ours.address, "downgrade", "enable", target)
        assert trio.run(Terminal(None).run, *downgrade).status == 0
        wait_until(
            lambda: any("ready to downgrade" in line for line in list(theirs.log)), READY_SECONDS
        )
        theirs.stop()
        theirs.kind = old
        theirs.start()
        cluster.check_hashes()


def version(server: Server) -> str:
    """The cluster's."""
    with urlopen(f"http://{server.address}/version") as answer:
        return str(json.load(answer)["etcdcluster"])
