"""`trioetcd util verify`: what is whole is called so, and whatever is not is named."""

import re
import signal
from contextlib import closing

import pytest

from tests.cli.util.conftest import live
from tests.interop.processes import running
from tests.polling import until
from tests.seams import open_node
from tests.system.cluster import cluster_of
from trioetcd import NodeSettings, open_client
from trioetcd.actors.backend.buckets import (
    AUTH_USERS,
    KEY,
    LEASE,
    MEMBERS,
    META,
    SCHEDULED_COMPACTION,
)
from trioetcd.actors.backend.lmdb_engine import LMDBEngine
from trioetcd.actors.mvcc.rows import parse_row_key, row_key
from trioetcd.actors.snapshot.actor import Retention
from trioetcd.client import delete, key, put
from trioetcd.wire.pb import mvccpb

SNAPSHOTS = 50  # entries between two


@pytest.fixture
async def data_dir(tmp_path):
    await live(tmp_path / "data")
    return tmp_path / "data"


@pytest.fixture
async def longer(tmp_path):
    """With snapshots, the last of which is in the middle of the last day's work."""
    await live(tmp_path / "data", snapshot_every=SNAPSHOTS, rounds=2)
    retention = Retention(snapshot_count=SNAPSHOTS, catchup_entries=10)
    settings = NodeSettings(data_dir=tmp_path / "data", retention=retention)
    async with open_node(settings) as node, node.client() as client:
        lease, _ = await client.grant_lease(1000)
        old, _ = await client.grant_lease(1000)
        await client.put("early", "x", lease_id=old)
        for number in range(90):
            await client.put(f"b/{number % 9}", str(number))
            if number % 10 == 5:
                await client.delete(f"b/{number % 9}")
                await client.delete("not there")
                await client.txn(when=[key("b/1").exists], then=[put("c", "x"), delete("b/2")])
        await until(lambda: node.parts.snapshotter.last_index)
        await client.revoke_lease(old)
        await client.put("late", "x", lease_id=lease)
    return tmp_path / "data"


@pytest.mark.slow
@pytest.mark.parametrize("style", ["simple", "json"])
async def test_a_flipped_bit_in_an_old_value_is_found(run, longer, style):
    path = longer / "member/snap/db.lmdb"
    path.write_bytes(path.read_bytes().replace(b"early", b"earlx"))
    done = run("verify", "--since-snapshot", "-w", style, longer)
    assert done.status == 1
    assert f"{path} is damaged: checksum mismatch in bucket key" in done.err
    assert ('"ok": false' in done.out) == (style == "json")


@pytest.mark.slow
async def test_a_directory_verifies_after_a_clean_stop(run, data_dir):
    done = run("verify", data_dir)
    assert (done.status, done.err) == (0, "")
    assert "replayed from the first entry" in done.out
    assert done.out.endswith(f"{data_dir} is whole\n")
    assert run("verify", data_dir, "-w", "json").json["ok"] is True
    assert run("verify", data_dir, "-w", "table").status == 4


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--since-snapshot"]])
async def test_a_directory_verifies_after_snapshots(run, longer, flags):
    done = run("verify", longer, *flags)
    assert (done.status, done.err) == (0, "")
    assert ("replayed from the snapshot on" in done.out) == bool(flags), done.out


@pytest.mark.parametrize("commits_after", ["1h", "1s", "1ms"])
@pytest.mark.realtime
def test_a_directory_verifies_after_crashes(run, tmp_path, commits_after):
    with running("trioetcd", tmp_path, [f"--backend-batch-interval={commits_after}"]) as server:
        for number in range(3):
            for turn in range(20):
                server.etcdctl("put", f"k{turn % 7}", f"{number} {turn}")
            server.kill()
            server.start()
        server.etcdctl("compaction", "30")
        server.kill()
    done = run("verify", server.data_dir)
    assert (done.status, done.err) == (0, ""), done.err


@pytest.mark.realtime
@pytest.mark.parametrize("later_writes", [0, 5])
async def test_a_follower_verifies_after_a_leaders_snapshot(run, tmp_path, later_writes):
    flags = ["--snapshot-count=20", "--snapshot-catchup-entries=10"]
    async with cluster_of("trioetcd", tmp_path, 3, flags) as cluster:
        leader = await cluster.leader()
        follower = await cluster.follower()
        await follower.end(signal.SIGTERM)
        async with open_client(f"127.0.0.1:{leader.client_port}") as client:
            for count in (60, later_writes):
                for number in range(count):
                    await client.put(f"k{number}", "v")
                if count == 60:
                    follower.start()
                await cluster.alike()
        await follower.end(signal.SIGTERM)
    done = run("verify", follower.home / "data")
    assert (done.status, done.err) == (0, "")
    assert "replayed from the snapshot on" in done.out


def edit(data_dir, bucket: str, change) -> None:
    engine = LMDBEngine(data_dir / "member" / "snap")
    try:
        rows = engine.scan(bucket, b"", None, 1 << 30)
        engine.begin()
        engine.write(bucket, change(rows))
        engine.commit()
        engine.renew()
    finally:
        engine.close()


@pytest.mark.slow
async def test_the_empty_put_of_etcdutls_bump_is_no_fault(run, data_dir, tmp_path):
    flags = "--skip-hash-check", "--bump-revision=1000", "--mark-compacted"
    new = tmp_path / "new"
    run("snapshot", "restore", data_dir / "member/snap/db", f"--data-dir={new}", *flags)
    with closing(LMDBEngine(new / "member/snap")) as engine:
        bumped = engine.get(META, SCHEDULED_COMPACTION)
    edit(new, KEY, lambda _: [(bumped, b"")])
    done = run("verify", new)
    assert (done.status, done.err) == (0, "")
    edit(new, KEY, lambda _: [(row_key(parse_row_key(bumped)[0] + 1, 0), b"")])
    assert run("verify", new).status == 1


def drop_last(rows):
    return [(rows[-1][0], None)]


def flip_value(rows):
    key, value = rows[len(rows) // 2]
    kv = mvccpb.KeyValue.FromString(value)
    kv.value = bytes([kv.value[0] ^ 1]) + kv.value[1:]
    return [(key, kv.SerializeToString())]


def flip_version(rows):
    key, value = rows[-1]
    kv = mvccpb.KeyValue.FromString(value)
    kv.version += 1
    return [(key, kv.SerializeToString())]


def garble(rows):
    return [(rows[-1][0], b"\xff" * 9)]


def invent(rows):
    return [(b"\0" * 7 + b"\xee_" + b"\0" * 8, rows[-1][1])]


@pytest.mark.slow
@pytest.mark.parametrize("change", [drop_last, flip_value, flip_version, garble, invent])
async def test_a_changed_row_is_found_and_named(run, data_dir, change):
    edit(data_dir, KEY, change)
    done = run("verify", data_dir)
    assert done.status == 1
    assert "revision" in done.err or "row" in done.err, done.err
    assert "is whole" not in done.out


def fill_tombstone(rows):
    key, value = next(row for row in rows if row[0].endswith(b"t"))
    kv = mvccpb.KeyValue.FromString(value)
    kv.value = b"not empty"
    return [(key, kv.SerializeToString())]


@pytest.mark.slow
@pytest.mark.parametrize("change", [flip_value, fill_tombstone])
async def test_a_row_that_differs_in_what_is_not_shown_is_not_said_to_equal_itself(
    run, data_dir, change
):
    edit(data_dir, KEY, change)
    [line] = [line for line in run("verify", data_dir).err.splitlines() if "revision" in line]
    assert "the content of" in line
    assert line.endswith("does not match the log")


@pytest.mark.slow
@pytest.mark.parametrize("change", [drop_last, flip_value, flip_version, garble])
async def test_so_it_is_since_a_snapshot(run, longer, change):
    edit(longer, KEY, lambda rows: change(rows[-20:]))
    done = run("verify", longer, "--since-snapshot")
    assert done.status == 1
    assert "not replayed" not in done.out


@pytest.mark.slow
@pytest.mark.parametrize("bucket", [LEASE, AUTH_USERS, MEMBERS])
async def test_a_lost_row_of_any_bucket_is_found(run, data_dir, bucket):
    edit(data_dir, bucket, drop_last)
    done = run("verify", data_dir)
    assert done.status == 1
    assert bucket in done.err or "lease" in done.err
    assert "secret" not in done.err


@pytest.mark.slow
async def test_what_is_in_the_database_was_committed(run, data_dir):
    """Also if the log has not noted it yet."""
    [log] = [line for line in run("verify", data_dir).out.splitlines() if line.startswith("log: ")]
    numbers = re.fullmatch(
        r"log: entries 1 to \d+, committed (at least )?up to (\d+); database: up to (\d+)", log
    )
    assert numbers, log
    assert int(numbers[2]) >= int(numbers[3])


@pytest.mark.slow
async def test_a_damaged_log_is_named_by_file_and_offset(run, data_dir):
    [segment] = sorted((data_dir / "member" / "wal").glob("*.wal"))
    data = bytearray(segment.read_bytes())
    data[2000] ^= 1
    segment.write_bytes(data)
    done = run("verify", data_dir)
    assert done.status == 1
    assert segment.name in done.err
    assert "at offset" in done.err


@pytest.mark.slow
async def test_a_database_that_is_ahead_of_its_log_is_found(run, data_dir, tmp_path):
    await live(tmp_path / "other", rounds=2)
    snap = "member/snap/db.lmdb"
    (data_dir / snap).write_bytes((tmp_path / "other" / snap).read_bytes())
    done = run("verify", data_dir)
    assert done.status == 1
    assert "the log has entries 1 to" in done.err


@pytest.mark.slow
async def test_other_directories_are_refused(run, tmp_path, data_dir):
    assert run("verify", tmp_path / "nowhere").err.startswith("Error: ")
    (tmp_path / "go" / "member" / "snap").mkdir(parents=True)
    (tmp_path / "go" / "member" / "snap" / "db").write_bytes(b"x")
    assert "is in etcd's format" in run("verify", tmp_path / "go").err
    (data_dir / "member" / "snap" / "db.lmdb").write_bytes(b"garbage" * 1000)
    assert run("verify", data_dir).status == 1
    assert run("verify").status == 128


async def test_a_running_member_is_left_alone(run, tmp_path):
    async with open_node(NodeSettings(data_dir=tmp_path / "data")):
        assert "stop the member first" in run("verify", tmp_path / "data").err


@pytest.mark.slow
async def test_a_restored_member_verifies_before_and_after_its_first_run(run, data_dir, tmp_path):
    """Its keys stand in no entry of its log."""
    file, restored = tmp_path / "backup.db", tmp_path / "restored"
    assert run("migrate", "--data-dir", data_dir, "--output", file).status == 0
    assert run("snapshot", "restore", file, "--data-dir", restored).status == 0
    done = run("verify", restored)
    assert (done.status, done.err) == (0, "")
    async with open_node(NodeSettings(data_dir=restored)) as node, node.client() as client:
        await client.put("a/1", "later")
        await client.delete("a/2")
        await client.auth.status()  # these are entries too, but change nothing
        await client.auth.users()
    done = run("verify", restored)
    assert (done.status, done.err) == (0, "")
    assert "2 rows since revision" in done.out
    async with open_node(NodeSettings(data_dir=restored)) as node, node.client() as client:
        await client.compact((await client.put("a/1", "last")).revision - 1)
    done = run("verify", restored)
    assert (done.status, done.err) == (0, "")
