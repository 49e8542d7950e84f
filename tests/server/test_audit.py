"""The audit log: a line a call, and never a value."""

import errno
import json
import os
import shutil
from contextlib import closing
from pathlib import Path
from typing import Any

import pytest
import trio
from trio.testing import wait_all_tasks_blocked

from tests.seams import open_node
from tests.server.api.authentic import done, enable, log_in
from tests.server.api.gateway.gateways import gateway_of
from tests.server.node.caller import Caller
from tests.wire.hostile.peer import attacked, block, data, message, raw, request_fields
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.actors.wal import actor as wal_actor
from trioetcd.actors.wal.disk import DiskFull, RealDisk
from trioetcd.actors.wal.sync_policy import SyncPolicy
from trioetcd.client.transport.endpoints import READ
from trioetcd.server.api.observe.interceptors import Ended
from trioetcd.server.audit import (
    MAX_KEY_BYTES,
    MAX_RECORDS,
    Audit,
    AuditFile,
    Record,
    line_of,
    run_audit,
)
from trioetcd.server.config.node_settings import NodeSettings, SimpleTokenSettings
from trioetcd.wire.errors import Status
from trioetcd.wire.grpc.health_probe import PROBE, PROBE_FIELDS
from trioetcd.wire.grpc.server.service import Context, Method
from trioetcd.wire.http2.frames import Code
from trioetcd.wire.net.network import Peer
from trioetcd.wire.pb import etcdserverpb, v3electionpb, v3lockpb
from trioetcd.wire.support.log import NullLog

PUT, TXN, RANGE = (f"/etcdserverpb.KV/{name}" for name in ("Put", "Txn", "Range"))


def record(path: str, request: Any, **changes: Any) -> Record:
    plain = Record("now", "", Peer("1.2.3.4:5"), path, request.SerializeToString(), "OK", "", b"")
    return plain._replace(**changes)


def shown(path: str, request: Any, **changes: Any) -> dict[str, Any]:
    found: dict[str, Any] = json.loads(line_of(record(path, request, **changes)))
    return found


async def test_calls_of_a_member_are_written_with_their_revisions_and_results(tmp_path: Path):
    path = tmp_path / "audit.log"
    settings = NodeSettings(data_dir=tmp_path / "n", audit_log=path)
    async with open_node(settings) as node:
        caller = Caller(node)
        await caller.put(b"a", b"secret")
        await caller.get(b"a")
        await caller.put(b"")
        lease = etcdserverpb.LeaseGrantRequest(ID=7, TTL=60)
        grant = "/etcdserverpb.Lease/LeaseGrant"
        await caller.call(grant, lease, etcdserverpb.LeaseGrantResponse)
        renew = "/etcdserverpb.Lease/LeaseKeepAlive"
        await caller.stream(renew, etcdserverpb.LeaseKeepAliveRequest(ID=7))
    text = path.read_text()
    lines = [json.loads(line) for line in text.splitlines()]
    said = [(line["method"].rpartition("/")[2], line.get("key"), line["result"]) for line in lines]
    assert said[:5] == [
        ("Put", "a", "OK"),
        ("Range", "a", "OK"),
        ("Put", "", "InvalidArgument"),
        ("LeaseGrant", None, "OK"),
        ("LeaseKeepAlive", None, "OK"),
    ]
    assert [line.get("revision") for line in lines[:3]] == [2, 2, None]
    assert lines[2]["error"] == "etcdserver: key is not provided"
    assert [line["request"] for line in lines[3:5]] == ["TTL:60 ID:7", "ID:7"]
    assert "secret" not in text
    assert path.stat().st_mode & 0o777 == 0o600


@pytest.mark.slow
async def test_a_restart_appends_to_the_file(tmp_path: Path):
    settings = NodeSettings(data_dir=tmp_path / "n", audit_log=tmp_path / "audit.log")
    for _ in range(2):
        async with open_node(settings) as node:
            await Caller(node).put(b"a")
    lines = (tmp_path / "audit.log").read_text().splitlines()
    assert [json.loads(line)["key"] for line in lines] == ["a", "a"]


async def test_a_member_in_memory_writes_a_real_file(tmp_path: Path):
    async with open_node(NodeSettings(audit_log=tmp_path / "audit.log")) as node:
        await Caller(node).put(b"a")
    assert json.loads((tmp_path / "audit.log").read_text())["key"] == "a"


async def test_without_an_audit_log_no_handler_is_wrapped():
    async with open_node(NodeSettings()) as node:
        assert node.registry.methods[PUT.encode()].batch is node.parts.dispatcher


async def test_an_unwritable_file_fails_at_startup(tmp_path: Path):
    settings = NodeSettings(data_dir=tmp_path / "n", audit_log=tmp_path / "no" / "audit.log")
    with pytest.raises(ExceptionGroup) as caught:
        async with open_node(settings):
            pass
    assert caught.group_contains(FileNotFoundError)


async def test_requests_of_locks_and_streams_are_recorded(tmp_path: Path):
    path = tmp_path / "audit.log"
    async with open_node(NodeSettings(data_dir=tmp_path / "n", audit_log=path)) as node:
        caller = Caller(node)
        await caller.stream("/etcdserverpb.KV/RangeStream", etcdserverpb.RangeRequest(key=b"a"))
        lease = etcdserverpb.LeaseGrantRequest(ID=7, TTL=60)
        grant = "/etcdserverpb.Lease/LeaseGrant"
        await caller.call(grant, lease, etcdserverpb.LeaseGrantResponse)
        lock = v3lockpb.LockRequest(name=b"l", lease=7)
        await caller.call("/v3lockpb.Lock/Lock", lock, v3lockpb.LockResponse)
        campaign = v3electionpb.CampaignRequest(name=b"e", lease=7, value=b"secret")
        path_of = "/v3electionpb.Election/Campaign"
        await caller.call(path_of, campaign, v3electionpb.CampaignResponse)
    text = path.read_text()
    lines = {
        (line := json.loads(row))["method"].rpartition("/")[2]: line for row in text.splitlines()
    }
    assert lines["RangeStream"]["key"] == "a"
    assert lines["Lock"]["request"] == 'name:"l" lease:7'
    assert lines["Campaign"]["request"] == 'name:"e" lease:7 value_size:6'
    assert "secret" not in text


def test_a_transaction_names_the_keys_of_both_branches_and_no_value():
    put = etcdserverpb.RequestOp(request_put=etcdserverpb.PutRequest(key=b"p", value=b"secret"))
    delete = etcdserverpb.RequestOp(
        request_delete_range=etcdserverpb.DeleteRangeRequest(key=b"d", range_end=b"e")
    )
    inner = etcdserverpb.RequestOp(request_txn=etcdserverpb.TxnRequest(success=[put]))
    request = etcdserverpb.TxnRequest(
        compare=[etcdserverpb.Compare(key=b"c", value=b"secret")],
        success=[put, inner],
        failure=[delete],
    )
    line = shown(TXN, request)
    assert line["compare"] == [{"key": "c"}]
    assert line["success"] == [
        {"operation": "put", "key": "p"},
        {"operation": "txn", "success": [{"operation": "put", "key": "p"}]},
    ]
    assert line["failure"] == [{"operation": "delete_range", "key": "d", "range-end": "e"}]
    assert "secret" not in json.dumps(line)


def test_large_transactions_are_cut_and_counted():
    put = etcdserverpb.RequestOp(request_put=etcdserverpb.PutRequest(key=b"p"))
    line = shown(TXN, etcdserverpb.TxnRequest(success=[put] * 103))
    assert (len(line["success"]), line["success-more"]) == (100, 3)


def test_binary_keys_are_hexadecimal_and_long_keys_are_cut():
    assert shown(PUT, etcdserverpb.PutRequest(key=b"\xff\n"))["key-hex"] == "ff0a"
    line = shown(PUT, etcdserverpb.PutRequest(key=b"k" * 5000))
    assert (len(line["key"]), line["key-is-cut"]) == (MAX_KEY_BYTES, True)


def test_a_key_cannot_make_a_line_of_its_own():
    line = line_of(record(PUT, etcdserverpb.PutRequest(key=b'a\n{"user":"root"}')))
    assert line.count("\n") == 1


@pytest.mark.slow
async def test_the_user_who_disables_authentication_is_named(tmp_path: Path):
    path = tmp_path / "audit.log"
    tokens = SimpleTokenSettings(ttl=300.0)
    settings = NodeSettings(data_dir=tmp_path / "n", audit_log=path, tokens=tokens, bcrypt_cost=4)
    async with open_node(settings) as node:
        await enable(Caller(node))
        await done(await log_in(node, "root"), "AuthDisable")
    lines = [json.loads(line) for line in path.read_text().splitlines()]
    assert lines[-1]["method"] == "/etcdserverpb.Auth/AuthDisable"
    assert (lines[-1]["user"], lines[-1]["result"]) == ("root", "OK")


def test_the_user_and_the_certificate_are_named_and_passwords_are_not():
    request = etcdserverpb.AuthUserAddRequest(name="bob", password="secret")
    peer = Peer("1.2.3.4:5", common_name="alice", secure=True)
    line = shown("/etcdserverpb.Auth/UserAdd", request, user="root", peer=peer)
    assert (line["user"], line["common-name"]) == ("root", "alice")
    assert line["request"] == 'name:"bob" password_size:6'


class FullDisk(RealDisk):
    """Has no room while it is told to."""

    def __init__(self) -> None:
        super().__init__()
        self.is_full = False

    def append(self, path: str, offset: int | None) -> Any:
        if self.is_full:
            raise DiskFull(path)
        return super().append(path, offset)


def test_lines_that_were_lost_are_counted_in_the_file(tmp_path: Path):
    disk = FullDisk()
    file = AuditFile(disk, str(tmp_path / "audit.log"), lambda: 0.0)
    one = record(PUT, etcdserverpb.PutRequest(key=b"a"))
    file.write([one])
    file.close()
    disk.is_full = True
    for _ in range(2):
        with pytest.raises(OSError, match="no space") as caught:
            file.write([one, one])
        assert caught.value.errno == errno.ENOSPC
    disk.is_full = False
    file.write([one])
    file.close()
    lines = [json.loads(line) for line in (tmp_path / "audit.log").read_text().splitlines()]
    assert [line.get("key") for line in lines] == ["a", None, "a"]
    assert lines[1] == {"lost": 4}


def test_a_full_file_is_rotated(tmp_path: Path, monkeypatch):
    monkeypatch.setattr("trioetcd.server.audit.FILE_BYTES", 100)
    file = AuditFile(RealDisk(), str(tmp_path / "audit.log"), lambda: 7.0)
    one = record(PUT, etcdserverpb.PutRequest(key=b"a"))
    file.write([one])
    file.write([one])
    file.close()
    assert sorted(path.name for path in tmp_path.iterdir()) == ["audit.log.7"]


def test_only_the_create_requests_of_a_watch_stream_get_lines():
    audit = Audit(OneUser(), lambda: 0.0)
    watch = "/etcdserverpb.Watch/Watch"
    method, context = Method(watch, kind="bidi_stream"), Context(watch, {}, Peer())
    create = etcdserverpb.WatchCreateRequest(key=b"w", range_end=b"x")
    progress = etcdserverpb.WatchProgressRequest()
    for request in (
        etcdserverpb.WatchRequest(create_request=create),
        etcdserverpb.WatchRequest(progress_request=progress),
    ):
        audit.received(method, context, request.SerializeToString())
    audit.ended(Ended(method, context, b"", 1.0, Status.CANCELLED, b"", ""))
    [one] = [json.loads(line_of(one)) for one in audit.take()]
    assert (one["key"], one["range-end"], one["result"]) == ("w", "x", "asked")


class OneUser:
    """Everybody is bob."""

    def identify(self, context: Context) -> Any:
        class Bob:
            username = "bob"

        return Bob()


@pytest.mark.slow
async def test_calls_wait_while_too_much_is_unwritten(autojump_clock, tmp_path: Path):
    audit = Audit(OneUser(), lambda: 0.0)
    for _ in range(MAX_RECORDS):
        audit._add(Method(PUT), Context(PUT, {}, Peer()), "bob", b"", "OK", "", b"")
    assert audit.is_full
    file = AuditFile(RealDisk(), str(tmp_path / "audit.log"), lambda: 0.0)
    with trio.fail_after(5):
        async with trio.open_nursery() as nursery:
            await nursery.start(run_audit, audit, file, InlineExecutor(), NullLog())
            await audit.wait_for_capacity()
            nursery.cancel_scope.cancel()
    lines = (tmp_path / "audit.log").read_text().splitlines()
    assert len(lines) == MAX_RECORDS
    assert json.loads(lines[0])["user"] == "bob"


@pytest.mark.slow
@pytest.mark.parametrize("content_type", [b"application/grpc", b"application/json"])
@pytest.mark.parametrize("disconnects", [False, True])
async def test_a_write_whose_client_does_not_wait_for_it_has_one_line(
    content_type: bytes, disconnects: bool, tmp_path: Path, monkeypatch
):
    if content_type == b"application/json":
        route, body = "/v3/kv/put", b'{"key": "YQ=="}'
    else:
        route, body = PUT, message(etcdserverpb.PutRequest(key=b"a").SerializeToString())
    head = block(list((dict(request_fields(route)) | {b"content-type": content_type}).items()))
    path, may_write = tmp_path / "audit.log", trio.Event()
    write = wal_actor._Wal._write_on_executor

    async def slow_write(*arguments: Any) -> None:
        await may_write.wait()
        await write(*arguments)

    async with open_node(NodeSettings(data_dir=tmp_path / "n", audit_log=path)) as node:
        monkeypatch.setattr(SyncPolicy, "is_inline", lambda *_: False)
        monkeypatch.setattr(wal_actor._Wal, "_write_on_executor", slow_write)
        async with attacked(node, http_handler=gateway_of(node.registry).handle) as peer:
            await peer.hello()
            await peer.send(raw(1, 4, 1, head) + data(1, body))
            await wait_all_tasks_blocked()
            if not disconnects:
                await peer.send(raw(3, 0, 1, Code.CANCEL.to_bytes(4, "big")))
                await wait_all_tasks_blocked()
        await wait_all_tasks_blocked()
        may_write.set()
        await Caller(node).put(b"b")
        assert (await Caller(node).get(b"a")).count == 1
    lines = [json.loads(line) for line in path.read_text().splitlines()]
    said = [(line["key"], line["result"]) for line in lines if line["method"] == PUT]
    assert said == [("a", "Canceled"), ("b", "OK")]


async def test_a_probe_has_no_line_and_its_mark_hides_no_other_call(tmp_path: Path):
    path, other = tmp_path / "audit.log", etcdserverpb.RangeRequest(key=b"a").SerializeToString()
    async with (
        open_node(NodeSettings(data_dir=tmp_path / "n", audit_log=path)) as node,
        node.client() as client,
    ):
        for request, fields in (PROBE, PROBE_FIELDS), (other, PROBE_FIELDS), (PROBE, ()):
            await client._endpoints.call(RANGE, request, etcdserverpb.RangeResponse, READ, fields)
    assert [json.loads(line)["key"] for line in path.read_text().splitlines()] == ["a", "health"]


# -- Rotation by another program


def copy_and_truncate(path: Path) -> None:
    shutil.copy(path, f"{path}.1")
    os.truncate(path, 0)


def rename(path: Path) -> None:
    path.rename(f"{path}.1")


def rename_and_create(path: Path) -> None:
    rename(path)
    path.touch()


def put_of(key: str) -> list[Record]:
    return [record(PUT, etcdserverpb.PutRequest(key=key.encode()))]


def keys_in(path: Path | str) -> list[str]:
    return [json.loads(line)["key"] for line in Path(path).read_text().splitlines()]


@pytest.mark.parametrize("rotate", [copy_and_truncate, rename, rename_and_create])
@pytest.mark.parametrize("exists", [False, True])
def test_lines_follow_each_way_of_logrotate(rotate, exists, tmp_path: Path, monkeypatch):
    path = tmp_path / "audit.log"
    if exists:
        path.touch()
    monkeypatch.setattr("trioetcd.server.audit.FILE_BYTES", 2.5 * len(line_of(*put_of("a"))))
    with closing(AuditFile(RealDisk(), str(path), lambda: 7.0)) as file:
        file.write(put_of("a") + put_of("b"))
        rotate(path)
        file.write(put_of("c"))
        file.write(put_of("d"))
        assert (keys_in(f"{path}.1"), keys_in(path)) == (["a", "b"], ["c", "d"])
        file.write(put_of("e"))
    assert keys_in(f"{path}.7") == ["c", "d", "e"]


def test_a_write_that_fails_halfway_leaves_whole_lines(tmp_path: Path, monkeypatch):
    path, write = tmp_path / "audit.log", os.write

    def write_until_full(descriptor: int, data: bytes) -> int:
        if data[:1] != b"{":
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))
        return write(descriptor, data[:10])

    with closing(AuditFile(RealDisk(), str(path), lambda: 7.0)) as file:
        file.write(put_of("a") + put_of("b"))
        copy_and_truncate(path)
        file.write(put_of("c"))
        monkeypatch.setattr(os, "write", write_until_full)
        with pytest.raises(DiskFull):
            file.write(put_of("d"))
        monkeypatch.undo()
    assert keys_in(path) == ["c"]


@pytest.mark.parametrize("torn", [b"", b'{"time":"20', bytes(100)], ids=["whole", "cut", "zeros"])
def test_a_line_that_a_crash_has_torn_is_kept_apart_from_the_next(torn, tmp_path: Path):
    path = tmp_path / "audit.log"
    first, *later = (line_of(*put_of(key)).encode() for key in "abc")
    path.write_bytes(first + torn)
    with closing(AuditFile(RealDisk(), str(path), lambda: 7.0)) as file:
        file.open()
        file.write(put_of("b"))
        file.write(put_of("c"))
    assert path.read_bytes() == b"".join([first, torn and torn + b"\n", *later])
