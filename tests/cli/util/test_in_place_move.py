"""`trioetcd util migrate --in-place`: members of etcd 3.4 and 3.5 go on as trioetcd, and back."""

import json
import os
import re
import shutil
import subprocess
from pathlib import Path
from typing import Any

import pytest
from packaging.version import Version

from tests.interop.etcd_programs import program
from tests.interop.processes import GO, Server
from tests.server.startup.storage import situation_of
from trioetcd import NodeSettings, StartError
from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.backend.buckets import CLUSTER, MEMBERS
from trioetcd.actors.backend.engine import MemoryEngine
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.cluster.membership import VERSION_KEY
from trioetcd.actors.raft.types import Entry, EntryType
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.cli.util.conversion import CannotMove, target_version, unreadable
from trioetcd.cli.util.in_place_move import Move, move
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb import membershippb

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


def seen(server: Server, *user: str) -> dict[str, Any]:
    """What must be the same, whatever program serves it."""

    def said(*words: str) -> str:
        return server.etcdctl(*user, *words).stdout

    (status,) = json.loads(said("endpoint", "status", "-w", "json"))
    header = status["Status"]["header"]
    return {
        "ids": (header["cluster_id"], header["member_id"]),
        "revision": header["revision"],
        "hash": said("endpoint", "hashkv"),
        "members": said("member", "list"),
        "leases": sorted(said("lease", "list").splitlines()),
    }


def write(server: Server, key: str, *user: str) -> None:
    lease = server.etcdctl(*user, "lease", "grant", "1000").stdout.split()[1]
    server.etcdctl(*user, "put", f"{key}/leased", "x", f"--lease={lease}")
    for number in range(3):
        server.etcdctl(*user, "put", f"{key}/{number}", "value")
    server.etcdctl(*user, "del", f"{key}/1")


def enable_auth(server: Server) -> None:
    server.etcdctl("user", "add", "root", "--new-user-password=secret")
    server.etcdctl("user", "grant-role", "root", "root")
    server.etcdctl("auth", "enable")


def continued_as(server: Server, kind: str) -> None:
    """With the same flags, but for those that say where it is."""
    server.kind = kind
    server.start()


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


class Interrupted(BaseException):
    """The run ends here."""


class DyingDisk(RealDisk):
    """Ends the run before its `steps`th change."""

    def __init__(self, steps: int) -> None:
        super().__init__(fsync=False)
        self.steps = steps

    def _step(self) -> None:
        self.steps -= 1
        if self.steps < 0:
            raise Interrupted

    def mkdir(self, path: str) -> None:
        self._step()
        super().mkdir(path)

    def create(self, path: str, preallocate: int) -> Any:
        self._step()
        return super().create(path, preallocate)

    def rename(self, old: str, new: str) -> None:
        self._step()
        super().rename(old, new)

    def unlink(self, path: str) -> None:
        self._step()
        super().unlink(path)


def test_an_interrupted_run_is_repeated(member, tmp_path):
    """The log is elsewhere, so that two directories have to change."""
    wal = tmp_path / "wal"
    server = member("etcd-3.5.1", "--snapshot-count=5", f"--wal-dir={wal}")
    write(server, "a")
    before = seen(server)
    server.kill()
    cut_at_every_step(Move(str(server.data_dir), str(wal)), tmp_path / "go")
    continued_as(server, "trioetcd")
    assert seen(server) == before
    server.stop()
    back = Move(str(server.data_dir), str(wal), back=True, target_version="3.5")
    cut_at_every_step(back, tmp_path / "ours")
    continued_as(server, "etcd-3.5.1")
    assert seen(server) == before


def cut_at_every_step(task: Move, original: Path) -> None:
    """And repeated; the last run is not cut."""
    places = [Path(task.data_dir), Path(task.wal_dir)]
    for place in places:
        place.rename(original.with_name(original.name + place.name))
    for steps in range(100):
        for place in places:
            for leftover in place.parent.glob(f"{place.name}*"):
                shutil.rmtree(leftover)
            kept = original.with_name(original.name + place.name)
            shutil.copytree(kept, place, copy_function=linked)
        try:
            move(task, DyingDisk(steps), LMDBEngine)
        except Interrupted:
            assert "is ready" in move(task, RealDisk(fsync=False), LMDBEngine)
        else:
            break
    assert 10 < steps < 99


def linked(source: str, target: str) -> None:
    """Segments are large, and only read."""
    (os.link if source.endswith(".wal") else shutil.copy2)(source, target)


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


def test_entries_that_releases_cannot_apply():
    def entry(index: int, name: str, request: Any) -> Entry:
        data = wrap(tag_of(name), request.SerializeToString(), header_field(7))
        return Entry(EntryType.NORMAL, 1, index, data)

    entries = [
        Entry(EntryType.NORMAL, 1, 1, b""),
        entry(2, "put", pb.PutRequest(key=b"a")),
        entry(3, "auth_user_add", pb.AuthUserAddRequest(name="a", hashedPassword="x")),
        entry(4, "cluster_version_set", membershippb.ClusterVersionSetRequest(ver="3.6.0")),
        Entry(EntryType.CONF_CHANGE_V2, 1, 5, b""),
        Entry(EntryType.NORMAL, 1, 6, b"nonsense"),
    ]
    found = {
        version: [index for index, _ in unreadable(entries, version)]
        for version in ((3, 4, 0), (3, 5, 0), (3, 6, 0))
    }
    assert found == {(3, 4, 0): [3, 4, 5, 6], (3, 5, 0): [4, 5, 6], (3, 6, 0): [5, 6]}


@pytest.mark.parametrize(
    ("current", "asked", "members", "force", "outcome"),
    [
        ("3.5.0", "", 3, False, "3.5.0"),
        ("3.5.0", "3.6", 3, False, "3.5.0"),
        ("3.6.0", "3.5", 1, False, "3.5.0"),
        ("3.6.0", "3.5.1", 3, True, "3.5.0"),
        ("3.6.0", "3.5", 3, False, "trioetcd ctl downgrade enable 3.5"),
        ("3.6.0", "3.7", 1, False, "3.6.0"),
        ("3.7.0", "3.7", 3, False, "3.7.0"),
        ("3.7.0", "3.8", 1, False, "3.4 to 3.7"),
        ("3.6.0", "new", 1, False, "use 3.4, 3.5, 3.6 or 3.7"),
        ("", "", 1, False, "3.4.0"),
    ],
)
def test_the_version_of_the_cluster(current, asked, members, force, outcome):
    engine = MemoryEngine()
    engine.begin()
    engine.write(CLUSTER, [(VERSION_KEY, current.encode())])
    engine.write(MEMBERS, [(f"{number}".encode(), b"{}") for number in range(members)])
    engine.commit()
    try:
        found = target_version(asked, engine, force=force)
    except CannotMove as error:
        found = str(error)
    assert outcome in found
