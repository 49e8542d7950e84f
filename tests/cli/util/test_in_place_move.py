"""`trioetcd util migrate --in-place`: members of etcd 3.4 and 3.5 go on as trioetcd, and back."""

import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from packaging.version import Version

from tests.interop.etcd_programs import program
from tests.interop.processes import GO, Server
from tests.server.offline.migration.members import continued_as, seen, write
from tests.server.startup.storage import situation_of
from trioetcd import NodeSettings, StartError
from trioetcd.actors.wal.disk import RealDisk

pytestmark = pytest.mark.realtime

# The database stays as it was at the start, so that a killed member has all in its log only.
ROOT = "--user=root:secret"
NEVER_COMMITTED = ["--backend-batch-interval=1h", "--backend-batch-limit=1000000"]


@pytest.fixture
def member(tmp_path):
    """Makes one server, of a kind, that can become another kind; killed in the end."""
    made: list[Server] = []

    def make(kind: str, *flags: str) -> Server:
        server = Server(kind, tmp_path / "member", flags)
        made.append(server)
        server.start()
        return server

    yield make
    for server in made:
        server.kill()


def enable_auth(server: Server) -> None:
    server.etcdctl("user", "add", "root", "--new-user-password=secret")
    server.etcdctl("user", "grant-role", "root", "root")
    server.etcdctl("auth", "enable")


@pytest.mark.parametrize("kind", GO)
def test_a_killed_member_moves_and_goes_back(run, member, kind):
    server = member(kind, *NEVER_COMMITTED, "--bcrypt-cost=4")
    enable_auth(server)
    write(server, "a", ROOT)
    before = seen(server, ROOT)
    server.kill()
    done = run("migrate", "--in-place", server.data_dir)
    assert (done.status, done.err) == (0, "")
    assert f"{server.data_dir} is ready: start trioetcd" in done.out
    assert (f"add --reported-version={GO[kind]}.0 to the member's flags" in done.out) == (
        GO[kind] != "3.6"
    )
    assert (server.data_dir / "member.etcd" / "snap" / "db").exists()

    server.flags.append(f"--reported-version={GO[kind]}.0")
    continued_as(server, "trioetcd")
    server.flags.pop()
    assert seen(server, ROOT) == before
    [old] = re.findall("(.*) holds the old data: remove it when the member has caught up", done.out)
    shutil.rmtree(old)
    write(server, "b", ROOT)
    before = seen(server, ROOT)
    server.stop()
    back = ("migrate", "--in-place", server.data_dir, "--back")
    done = run(*back, "--target-version", GO[kind])
    assert (done.status, done.err) == (0, "")

    continued_as(server, kind)
    assert seen(server, ROOT) == before
    write(server, "c", ROOT)
    before = seen(server, ROOT)
    server.kill()
    server.start()
    assert seen(server, ROOT) == before


@pytest.mark.parametrize("kind", [kind for kind in GO if Version(GO[kind]) >= Version("3.6")])
def test_a_member_of_3_6_or_later_moves_from_a_snapshot(run, member, kind):
    server = member(kind, "--snapshot-count=3")
    write(server, "a")
    before = seen(server)
    server.stop()
    assert list((server.data_dir / "member" / "snap").glob("*.snap"))
    assert run("migrate", "--in-place", server.data_dir).status == 0
    continued_as(server, "trioetcd")
    assert seen(server) == before


def test_a_member_that_was_upgraded_and_has_snapshots_moves(run, member):
    """Its log begins with a snapshot that 3.4 or 3.5 has written."""
    server = member("etcd-3.4.23", "--snapshot-count=5")
    write(server, "a")
    server.stop()
    continued_as(server, "etcd-3.5.1")
    write(server, "b")
    before = seen(server)
    server.kill()
    assert list(Path(server.data_dir, "member", "snap").glob("*.snap"))
    if os.geteuid() == 0:
        os.chown(server.data_dir / "member", 12345, 12345)
    assert run("migrate", "--in-place", server.data_dir).status == 0
    new = server.data_dir / "member"
    owner = (server.data_dir / "member.etcd").stat().st_uid
    assert {path.stat().st_uid for path in (new, *new.rglob("*"))} == {owner}
    continued_as(server, "trioetcd")
    assert seen(server) == before
    assert not any("invalid file" in line for line in server.log)


@pytest.mark.parametrize("damage", ["newest empty", "newest missing", "all missing"])
@pytest.mark.parametrize("kind", GO)
def test_a_member_moves_without_its_snapshot_files(run, member, kind, damage):
    """The database of etcd 3.5.1 does not have the learner's second URL."""
    server = member(kind, "--snapshot-count=3")
    added = server.etcdctl("member", "add", "b", "--learner", "--peer-urls=http://127.0.0.1:1")
    if GO[kind] != "3.4":  # which makes a voter of it
        server.etcdctl(
            "member", "update", added.stdout.split()[1], "--peer-urls=http://127.0.0.1:2"
        )
    write(server, "a")
    before = seen(server)
    server.stop()
    files = sorted(server.data_dir.glob("member/snap/*.snap"))
    for file in files if damage == "all missing" else files[-1:]:
        file.unlink()
    if damage == "newest empty":
        files[-1].touch()
    done = run("migrate", "--in-place", server.data_dir)
    assert (done.status, done.err) == (0, "")
    continued_as(server, "trioetcd")
    assert seen(server) == before


def test_the_members_are_taken_from_the_database_if_no_v2_store_is_left(run, member):
    """As with releases after 3.7.  The log lacks its beginning, and changes the members."""
    server = member("trioetcd", "--reported-version=3.5.0")

    def add_learner(port: int) -> str:
        url = f"--peer-urls=http://127.0.0.1:{port}"
        return server.etcdctl("member", "add", "b", "--learner", url).stdout.split()[1]

    first = add_learner(1)
    server.stop()
    assert run("migrate", "--in-place", server.data_dir, "--back").status == 0
    server.flags.clear()
    continued_as(server, "etcd-3.5.1")
    server.etcdctl("member", "remove", first)
    server.etcdctl("member", "remove", add_learner(2))
    add_learner(3)
    write(server, "a")
    before = seen(server)
    server.stop()
    [file] = server.data_dir.glob("member/snap/*.snap")
    file.unlink()
    done = run("migrate", "--in-place", server.data_dir)
    assert (done.status, done.err) == (0, "")
    assert "add --reported-version=3.5.0" in done.out
    continued_as(server, "trioetcd")
    assert seen(server) == before
    server.etcdctl("put", "it is", "the only voter")


def test_a_database_that_a_leader_has_just_sent_counts(run, member):
    """It lies next to the old one until the member takes it over, and there it was killed."""
    server = member("etcd-3.5.1", "--snapshot-count=5")
    server.stop()
    snap = server.data_dir / "member" / "snap"
    shutil.copy(snap / "db", snap / "old")
    server.start()
    write(server, "a")
    before = seen(server)
    server.stop()
    newest = max(path.stem.partition("-")[2] for path in snap.glob("*.snap"))
    (snap / "db").rename(snap / f"{newest}.snap.db")
    (snap / "old").rename(snap / "db")
    assert run("migrate", "--in-place", server.data_dir).status == 0
    continued_as(server, "trioetcd")
    assert seen(server) == before


# -- Members that are refused


@pytest.mark.parametrize("flags", [[], ["--snapshot-count=1"]], ids=["in the log", "in a snapshot"])
def test_keys_of_the_v2_api_are_refused_until_they_are_gone(run, member, flags):
    server = member("etcd-3.4.23", "--enable-v2", *flags)
    etcdctl_2(server, "set", "old", "x")
    for value in "01":  # only after two more entries is the key sure to be in a snapshot
        server.etcdctl("put", "a", value)
    server.stop()
    done = run("migrate", "--in-place", server.data_dir)
    assert done.status == 1
    assert "ETCDCTL_API=2 etcdctl ls --recursive" in done.err
    assert "keys of the v2 API" in done.err
    assert not flags or "remove them, or move them" in done.err
    assert os.listdir(server.data_dir) == ["member"]

    server = member("etcd-3.4.23", "--enable-v2", "--snapshot-count=1")
    assert etcdctl_2(server, "ls", "--recursive", "--sort") == "/old\n"
    etcdctl_2(server, "rm", "old")
    server.etcdctl("put", "a", "1")
    server.etcdctl("put", "a", "2")
    server.stop()
    done = run("migrate", "--in-place", server.data_dir)
    assert (done.status, done.err) == (0, "")
    server.flags.remove("--enable-v2")
    continued_as(server, "trioetcd")
    assert server.etcdctl("get", "a").stdout == "a\n2\n"


def etcdctl_2(server: Server, *words: str) -> str:
    return subprocess.run(
        [program("3.4", "etcdctl"), "--endpoints", f"http://{server.address}", *words],
        env={**os.environ, "ETCDCTL_API": "2"},
        check=True,
        capture_output=True,
        text=True,
    ).stdout


def test_a_member_that_runs_is_left_alone(run, member):
    server = member("etcd-3.5.1")
    done = run("migrate", "--in-place", server.data_dir)
    assert (done.status, "stop the member first" in done.err) == (1, True)
    server.kill()
    assert run("migrate", "--in-place", server.data_dir).status == 0
    continued_as(server, "trioetcd")
    done = run("migrate", "--in-place", server.data_dir, "--back")
    assert (done.status, "stop the member first" in done.err) == (1, True)


def test_where_the_log_is(run, member, tmp_path):
    wal = tmp_path / "wal"
    server = member("etcd-3.5.1", f"--wal-dir={wal}")
    server.stop()
    done = run("migrate", "--in-place", server.data_dir)
    assert (done.status, "runs with --wal-dir, pass the same flag" in done.err) == (1, True)
    wal.rename(server.data_dir / "member" / "wal")
    done = run(
        *("migrate", "--in-place", f"{server.data_dir}/"),
        *("--wal-dir", f"{server.data_dir}/member/../member/wal/"),
    )
    assert (done.status, done.err) == (0, "")
    assert len(list(server.data_dir.glob("member/wal/*.wal"))) == 1
    assert run("migrate", "--back").err.startswith("Error: --back requires --in-place")


def test_what_is_no_data_directory(run, tmp_path):
    done = run("migrate", "--in-place", tmp_path / "none")
    assert (done.status, "is not a data directory" in done.err) == (1, True)
    assert not (tmp_path / "none").exists()


def test_no_member_begins_in_the_middle_of_a_migration(tmp_path):
    (tmp_path / "member.moving").mkdir()
    with pytest.raises(StartError, match="was interrupted: run it again"):
        situation_of(NodeSettings(data_dir=tmp_path), RealDisk())


def test_etcd_gets_no_entries_that_it_cannot_apply(run, member):
    """3.4 does not know how members since 3.5 say their names."""
    server = member("trioetcd")
    server.etcdctl("put", "a", "1")
    server.stop()
    server.kill()
    server = member("trioetcd", *NEVER_COMMITTED)
    server.etcdctl("put", "b", "1")
    before = seen(server)
    server.kill()
    back = ("migrate", "--in-place", server.data_dir, "--back", "--target-version")
    done = run(*back, "3.4")
    assert done.status == 1
    assert "(cluster_member_attr_set) is not applied yet, and etcd 3.4 cannot apply it" in done.err
    assert "stop it with SIGTERM, and repeat this command" in done.err
    assert os.listdir(server.data_dir) == ["member"]
    assert run(*back, "3.5").status == 0
    continued_as(server, "etcd-3.5.1")
    assert seen(server) == before
