"""If `db.lmdb` is unusable, a database under another name is used only on proof."""

import shutil
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.polling import until
from tests.seams import open_cluster, open_node
from tests.server.storage.crash_states import crash_states, put_back
from tests.server.storage.directories import is_linked, restore, shell, snap_of, value_in, write
from trioetcd import NodeSettings, StartError, errors, op
from trioetcd.actors.backend.database_link import PLACEHOLDER
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.actors.wal.writer import LogWriter
from trioetcd.cli.util.main import util
from trioetcd.server.integrity import rebuild
from trioetcd.server.node.seams import real_databases
from trioetcd.server.storage.data_directory import DataDirectory
from trioetcd.wire.support.log import NullLog

pytestmark = pytest.mark.slow

ADOPTED = "whose puts match the log"
STEP = r"rename it to db\.lmdb.*would undo acknowledged writes"
DROPPED_LINKS = {
    "missing": "rm db.lmdb",
    "empty": "rm db.lmdb && touch db.lmdb",  # as `kubectl cp` extracts a hard link
    "missing after an earlier repair": "rm db.lmdb && echo junk >db.lmdb.damaged",
}
SEPARATED = "cp db saved && echo junk >db && mv saved db"
OTHER_ACCIDENTS = {
    "overwritten": SEPARATED,
    "set aside": f"mv db db.unused && rm db.lmdb && printf '{PLACEHOLDER.decode()}' >db",
}
ACCIDENTS = DROPPED_LINKS | OTHER_ACCIDENTS


@pytest.fixture
async def data_dir(tmp_path: Path) -> Path:
    await write(tmp_path / "data", "value")
    return tmp_path / "data"


@pytest.fixture
async def restored(data_dir: Path, tmp_path: Path) -> Path:
    """A directory whose log cannot rebuild its database."""
    restore(snap_of(data_dir) / "db", tmp_path / "restored")
    await write(tmp_path / "restored", "later")
    return tmp_path / "restored"


def follow_the_step(snap: Path) -> None:
    spare = "db.unused" if (snap / "db.unused").exists() else "db"
    shell(f"rm -f db.lmdb && mv {spare} db.lmdb", snap)


# -- The log comes first


async def write_with_snapshots(data_dir: Path, value: str) -> None:
    """Keep the whole log, however much is written before the snapshots are saved."""
    settings = NodeSettings(data_dir=data_dir, retention=Retention(snapshot_count=2, max_wals=0))
    async with open_node(settings) as node, node.client() as client:
        await client.put("key", value)
        while node.parts.snapshotter.last_index < 10:
            await client.put("key", value)


@pytest.mark.parametrize("has_snapshot", [False, True])
@pytest.mark.parametrize("accident", ACCIDENTS)
async def test_a_whole_log_is_replayed_whatever_lies_next_to_it(
    data_dir, accident, has_snapshot, tmp_path, caplog, capfd
):
    restore(snap_of(data_dir) / "db", twin := tmp_path / "twin")
    await value_in(twin)
    await (write_with_snapshots if has_snapshot else write)(data_dir, "new")
    foreign = (snap_of(twin) / "db").read_bytes()
    (snap_of(data_dir) / "db").write_bytes(foreign)
    shell(ACCIDENTS[accident], snap_of(data_dir))
    assert util(["salvage", str(data_dir), f"--output={tmp_path}/saved"]) == 0
    restore(tmp_path / "saved", tmp_path / "salvaged")
    assert await value_in(tmp_path / "salvaged") == b"new"
    assert await value_in(data_dir) == b"new"
    assert (snap_of(data_dir) / "db.unused").read_bytes() == foreign
    assert ADOPTED not in caplog.text
    assert "rename it" not in caplog.text + capfd.readouterr().out


@pytest.fixture
def small_segments(monkeypatch):
    for opener in (LogWriter.create, LogWriter.resume):
        monkeypatch.setattr(LogWriter, opener.__name__, partial(opener, segment_bytes=32 << 10))


@pytest.mark.usefixtures("small_segments")
@pytest.mark.parametrize("obstacle", ["none", "no room", "damaged segment"])
async def test_a_spare_is_used_if_the_replay_cannot_succeed(
    tmp_path, obstacle, monkeypatch, caplog
):
    data_dir = tmp_path / "data"
    await write_with_snapshots(data_dir, "early" * 2000)
    await write_with_snapshots(data_dir, "new")
    shell(DROPPED_LINKS["empty"], snap_of(data_dir))
    if obstacle == "no room":
        monkeypatch.setattr(rebuild, "second_database_room", lambda _: 0)
    elif obstacle == "damaged segment":
        first = min((data_dir / "member/wal").glob("*.wal"))
        first.write_bytes(first.read_bytes().replace(b"early", b"wrong"))
    assert await value_in(data_dir) == b"new"
    assert (ADOPTED in caplog.text) == (obstacle != "none")


# -- The log lacks its beginning


@pytest.mark.parametrize("accident", DROPPED_LINKS)
async def test_a_spare_that_fits_the_log_is_used(restored, accident, tmp_path, capfd, caplog):
    shell(DROPPED_LINKS[accident], snap_of(restored))
    for command in (["verify"], ["defrag", "--data-dir"], ["migrate", "--back", "--in-place"]):
        assert util([*command, str(restored)]) != 0
        assert "rename it to db.lmdb" in capfd.readouterr().err
    assert util(["salvage", str(restored), f"--output={tmp_path}/saved"]) == 0
    assert "saved revision 3" in capfd.readouterr().out
    assert await value_in(restored) == b"later"
    assert ADOPTED in caplog.text
    assert "member/snap away" not in caplog.text
    assert not list(snap_of(restored).glob("db.unused*"))


@pytest.mark.parametrize("accident", DROPPED_LINKS)
async def test_a_crash_while_a_spare_is_put_into_place_loses_nothing(restored, accident):
    shell(DROPPED_LINKS[accident], snap := snap_of(restored))
    settings = NodeSettings(data_dir=restored)
    directory = DataDirectory(settings, RealDisk(), real_databases(settings))
    with closing(directory), crash_states(snap) as states:
        directory.use_link_as_database()
    for state in states:
        put_back(state, snap)
        assert (snap / "db").stat().st_size
        assert await value_in(restored) == b"later"


@pytest.mark.parametrize("accident", OTHER_ACCIDENTS)
async def test_after_other_accidents_the_operator_decides(restored, accident, tmp_path, capfd):
    shell(OTHER_ACCIDENTS[accident], snap_of(restored))
    assert util(["salvage", str(restored), f"--output={tmp_path}/partial"]) != 0
    assert "would undo acknowledged writes" in capfd.readouterr().out
    for _ in range(2):
        with pytest.raises(StartError, match=STEP):
            await value_in(restored)
    follow_the_step(snap_of(restored))
    assert await value_in(restored) == b"later"


@pytest.mark.parametrize("empty", ["db", "db.lmdb"])
async def test_a_name_that_a_copy_has_left_empty_can_be_restored(data_dir, empty, tmp_path):
    shell(f"rm {empty} && touch {empty}", snap_of(data_dir))
    restore(snap_of(data_dir) / empty, new := tmp_path / "new")
    shell("rm db && touch db", snap_of(new))  # before its first startup
    assert await value_in(new) == b"value"


@pytest.mark.parametrize("startups", [0, 1])
async def test_a_log_without_puts_proves_nothing(data_dir, startups, tmp_path):
    restore(snap_of(data_dir) / "db", new := tmp_path / "new")
    for _ in range(startups):
        await value_in(new)
    shell(DROPPED_LINKS["empty"], snap_of(new))
    with pytest.raises(StartError, match=f"no put to compare.*{STEP}"):
        await value_in(new)
    follow_the_step(snap_of(new))
    assert await value_in(new) == b"value"


@pytest.mark.parametrize("compacts", [False, True])
async def test_a_spare_fits_after_all_kinds_of_writes_and_gets_the_later_ones(restored, compacts):
    async with open_node(NodeSettings(data_dir=restored)) as node, node.client() as client:
        for number in range(30):  # several pages
            await client.put("often", str(number) * 500)
        for key in ("deleted", "changed"):
            await client.put(key, "first")
        await client.delete("deleted")
        await client.txn(then=[op.put("changed", "large" * 9000)], otherwise=[op.put("key", "no")])
        if compacts:
            await client.compact((await client.get("changed")).mod_revision, physical=True)
    shell("cp db ../earlier", snap_of(restored))
    await write(restored, "last")
    shell("rm db db.lmdb && mv ../earlier db", snap_of(restored))
    assert await value_in(restored) == b"last"


@pytest.mark.parametrize(
    ("kind", "why"),
    [
        ("twin", "the log has other writes"),
        ("longer", "the log does not continue"),
        ("damaged", "is damaged"),
    ],
)
async def test_a_spare_that_does_not_fit_is_kept_and_named(
    data_dir, restored, kind, why, tmp_path, capfd
):
    restore(snap_of(data_dir) / "db", twin := tmp_path / "twin")  # same ids, indexes and terms
    for _ in range(2 if kind == "longer" else 1):
        await write(twin, "other")
    spare = (snap_of(twin) / "db").read_bytes()
    spare = spare.replace(b"other", b"later") if kind == "damaged" else spare
    (snap_of(restored) / "db.lmdb").unlink()
    (snap_of(restored) / "db").write_bytes(spare)
    for _ in range(2):
        with pytest.raises(StartError, match=f"{why}.*{STEP}") as refused:
            await value_in(restored)
        assert "member/snap away" not in str(refused.value)
    assert util(["salvage", str(restored), f"--output={tmp_path}/partial"]) != 0
    printed = capfd.readouterr().out
    assert "rename it to db.lmdb" in printed
    assert "earlier data are missing" in printed
    assert util(["defrag", f"--data-dir={restored}"]) != 0  # the startups have left an empty one
    assert (snap_of(restored) / "db").read_bytes() == spare


async def write_with_refusals(data_dir: Path, value: str) -> None:
    async with open_node(NodeSettings(data_dir=data_dir, bcrypt_cost=4)) as node:
        async with node.client() as client:
            await client.maintenance._alarm("ACTIVATE", node.member_id, "NOSPACE")
            with pytest.raises(errors.NoSpace):
                await client.put("full", "")
            await client.maintenance._alarm("DEACTIVATE", node.member_id, "NOSPACE")
            for name in ("root", "user"):
                await client.auth.add_user(name, "secret")
                await client.auth.add_role(name)
                await client.auth.grant_role(name, name)
            await client.auth.grant("user", prefix="key", access="readwrite")
            await client.auth.enable()
        async with node.client(user="user", password="secret") as client:
            with pytest.raises(errors.PermissionDenied):
                await client.put("denied", "")
            await client.put("key", value)
            await client.put("key/last", "the same in a twin")


async def test_refused_puts_neither_exclude_a_spare_nor_admit_a_twin(restored, tmp_path):
    twin = shutil.copytree(restored, tmp_path / "twin")
    await write_with_refusals(restored, "own")
    await write_with_refusals(twin, "other")
    shutil.copy(snap_of(restored) / "db", snap_of(twin) / "db")
    for directory in (restored, twin):
        shell("rm -f db.lmdb db.unused", snap_of(directory))
    with pytest.raises(StartError, match="the log has other writes"):
        await value_in(twin)
    async with (
        open_node(NodeSettings(data_dir=restored)) as node,
        node.client(user="user", password="secret") as client,
    ):
        assert await client.text("key") == "own"


OTHER_CHANGES = {
    "password": lambda client, name: client.auth.change_password("user", name),
    "user": lambda client, name: client.auth.add_user(name, "secret"),
    "permission": lambda client, name: client.auth.grant("role", prefix=name, access="read"),
    "lease": lambda client, name: client.grant_lease(600),
}


@pytest.mark.parametrize("change", OTHER_CHANGES)
async def test_a_twin_with_the_same_puts_differs_in_its_other_changes(restored, change, tmp_path):
    settings = NodeSettings(data_dir=restored, bcrypt_cost=4)
    async with open_node(settings) as node, node.client() as client:
        await client.auth.add_user("user", "secret")
        await client.auth.add_role("role")
    twin = shutil.copytree(restored, tmp_path / "twin")
    for directory in (restored, twin):
        settings = NodeSettings(data_dir=directory, bcrypt_cost=4)
        async with open_node(settings) as node, node.client() as client:
            await client.put("key", "the same")
            await OTHER_CHANGES[change](client, directory.name)
        shell("rm db.lmdb", snap_of(directory))
    shutil.copy(snap_of(restored) / "db", snap_of(twin) / "db")
    with pytest.raises(StartError, match="the log has other writes"):
        await value_in(twin)
    assert await value_in(restored) == b"the same"


async def test_the_named_step_works_where_repairs_are_off(restored):
    shell(ACCIDENTS["empty"], snap_of(restored))
    with pytest.raises(StartError, match=STEP):
        async with open_node(NodeSettings(data_dir=restored, auto_repair=False)):
            pass
    shell("mv db.lmdb ../away && mv db db.lmdb", snap_of(restored))
    assert await value_in(restored) == b"later"


# -- Clusters


async def test_a_spare_keeps_its_name_until_a_peer_has_sent_the_data(data_dir, tmp_path):
    spare = (snap_of(data_dir) / "db").read_bytes()
    async with open_cluster(3, settings=NodeSettings(data_dir=tmp_path / "cluster")) as cluster:
        member = cluster[0]
        snap, settings = Path(member.parts.rows.engine.name).parent, member.parts.settings
        await cluster.stop(member)
        shell("rm db && echo junk >db.lmdb && echo earlier >db.unused", snap)
        (snap / "db").write_bytes(spare)
        with closing(DataDirectory(settings, RealDisk(), real_databases(settings))) as directory:
            directory.link_database(NullLog())
        assert (snap / "db").read_bytes() == spare
        await cluster.start(member)
        async with cluster[0].client() as client:
            assert await client.count_prefix("key") == 0
        assert is_linked(snap)
    assert (snap / "db.unused").read_bytes() == b"earlier\n"
    assert (snap / "db.unused.2").read_bytes() == spare


@pytest.mark.parametrize("is_log_whole", [False, True])
@pytest.mark.parametrize("accident", DROPPED_LINKS)
async def test_a_copy_of_all_members_without_links_keeps_all_data(
    accident, is_log_whole, tmp_path, small_segments, caplog
):
    retention = Retention(snapshot_count=10, max_wals=0 if is_log_whole else 1)
    settings = NodeSettings(data_dir=tmp_path, retention=retention)
    async with open_cluster(3, settings=settings) as cluster, cluster[0].client() as client:
        for number in range(30):  # as Kubernetes writes, which also tries to create a key twice
            for value in ("first" * 1000, "second"):
                key = f"key{number}"
                await client.txn([op.key(key).version == 0], then=[op.put(key, value)])
        await until(lambda: all(one.parts.snapshotter.last_index > 40 for one in cluster))
    for snap in tmp_path.glob("*/member/snap"):
        shell(DROPPED_LINKS[accident], snap)
    async with open_cluster(3, settings=settings) as cluster:
        for member in cluster:
            await until(lambda member=member: not member.parts.gate.damage)
            async with member.client() as client:
                assert await client.count_prefix("key") == 30
    assert (ADOPTED in caplog.text) != is_log_whole
