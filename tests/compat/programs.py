"""Programs for python-etcd3, which print what they observe, one line for each call.

    python programs.py python-etcd3|trioetcd PORT PROGRAM [ARGUMENT ...]

This file runs in python-etcd3's own environment too, so it imports nothing of the tests.
"""

import hashlib
import inspect
import io
import queue
import sys
import time

import grpc
from google.protobuf.message import Message

if sys.argv[1] == "trioetcd":
    import trioetcd.compat.etcd3

    trioetcd.compat.etcd3.install()

import etcd3
import etcd3.etcdrpc.kv_pb2
import etcd3.events
import etcd3.exceptions
from etcd3 import etcdrpc, utils
from etcd3.client import KVMetadata

HOST, PORT = "127.0.0.1", int(sys.argv[2])
PATIENCE = 60  # seconds
EVENT_FIELDS = ("key", "value", "version", "create_revision", "mod_revision", "lease")


def described(value):
    """The value as plain data, with the names of its types."""
    name = type(value).__name__
    if isinstance(value, Message):
        return name, {field.name: described(one) for field, one in value.ListFields()}
    if isinstance(value, etcd3.events.Event):
        fields = [*EVENT_FIELDS, *(f"prev_{field}" for field in EVENT_FIELDS)]
        return name, {field: getattr(value, field) for field in fields}
    if inspect.isgenerator(value):
        return name, [described(one) for one in value]
    if isinstance(value, tuple):
        return tuple(described(one) for one in value)
    if isinstance(value, list) or name.startswith("Repeated"):
        return [described(one) for one in value]
    if hasattr(value, "__dict__"):
        public = (key for key in sorted(vars(value)) if key[0] != "_" and key != "etcd_client")
        return name, {key: described(getattr(value, key)) for key in public}
    return value


def described_error(error):
    if isinstance(error, grpc.RpcError):
        return "RpcError", error.code(), error.details()
    if isinstance(error, etcd3.Etcd3Exception):
        return type(error).__name__, str(error), vars(error)
    return type(error).__name__


def show(function, *arguments, **named):
    """Print the result of a call, or its error and whether only the iteration has raised it."""
    line, stage = sys._getframe(1).f_lineno, "raises"
    try:
        result = function(*arguments, **named)
        stage = "iteration raises"
        print(line, described(result))
    except Exception as error:
        print(line, stage, described_error(error))


def keys(client):
    show(client.get, "missing")
    for key, value in [("k/b", "1"), (b"k/a", b"\xff"), ("k/é", ""), ("k/b", "2"), ("l", "3")]:
        show(client.put, key, value, prev_kv=True)
    show(client.get, "k/b")
    show(client.get, "k/é", serializable=True)
    show(client.get_response, "k/b", True)
    print(isinstance(client.get("l")[1], KVMetadata))
    for order in (None, "ascend", "descend", "sideways"):
        for target in (None, "key", "version", "create", "mod", "value", "size"):
            show(client.get_prefix, "k/", sort_order=order, sort_target=target)
    show(client.get_prefix, "k/", keys_only=True)
    show(client.get_prefix, "k/", range_end="z")
    show(client.get_prefix, "k/", colour="red")
    show(client.get_prefix_response, "nothing")
    show(client.get_range, "k/b", "l")
    show(client.get_range, "k/b", "l", sort_order="sideways")
    show(client.get_range_response, "k", "m", "descend", "mod")
    show(client.get_all, keys_only=True)
    show(client.get_all_response, "descend")
    show(client.put, "", "no key")
    show(client.put, "number", 1)
    show(client.put, "leased", "1", lease=99)
    for _ in range(2):
        show(client.put_if_not_exists, "new", "1")
        show(client.replace, "new", "1", "2")
        show(client.delete, "l")
        show(client.delete, "k/a", prev_kv=True, return_response=True)
        show(client.delete_prefix, "k/")
        show(client.compact, 3, physical=True)
    show(client.compact, 1000)


def transactions(client):
    tx = client.transactions
    client.put("t/a", "1")
    client.put("t/b", "2")
    revision = client.get("t/a")[1].mod_revision
    operands = [(tx.value, "1"), (tx.version, "1"), (tx.create, revision), (tx.mod, revision)]
    for build, operand in operands:
        for span in [("t/a",), ("t/b",), ("t/c",), ("t/", "t0")]:
            for operator in ("__eq__", "__ne__", "__lt__", "__gt__"):
                compare = getattr(build(*span), operator)(operand)
                print(compare.op, repr(compare))
                show(compare.build_message)
                show(client.transaction, [compare], [], [])
    nested = tx.txn([tx.version("t/a") > 5], [], [tx.get("t/b"), tx.put("t/d", "4")])
    operations = [tx.put("t/a", "3", prev_kv=True), tx.get("t/", "t0"), tx.get("none"), nested]
    show(client.transaction, compare=[], success=operations, failure=[])
    show(client.transaction, [tx.value("t/a") == "1"], [], [tx.delete("t/", "t0", prev_kv=True)])
    show(client.transaction, [], [tx.put("t/a", "1"), tx.put("t/a", "2")], [])
    show(client.transaction, [tx.value("t/a")], [], [])
    show(lambda: tx.version("t/a") >= 1)


def watches(client):
    events, cancel = client.watch_prefix("w/", prev_kv=True)
    received = queue.Queue()
    watch_id = client.add_watch_callback("w/a", received.put, range_end="w/c")
    first = client.put("w/a", "1").header.revision
    show(received.get, timeout=PATIENCE)
    client.transaction([], [client.transactions.put(key, "2") for key in ("w/a", "w/b")], [])
    show(received.get, timeout=PATIENCE)
    show(client.cancel_watch, watch_id)
    show(client.cancel_watch, watch_id)
    last = client.delete_prefix("w/").header.revision
    for _ in range(4):
        show(next, events)
    cancel()
    show(lambda: events)
    print(client.watch_once("w/a", PATIENCE, start_revision=last), repr(client).split()[0])
    print(watch_id, received.empty())
    show(client.watch_once, "w/a", PATIENCE, start_revision=first)
    show(client.watch_once_response, "w/b", PATIENCE, start_revision=first)
    show(client.watch_prefix_once, "w/", PATIENCE, start_revision=last)
    show(client.watch_prefix_once_response, "w/", PATIENCE, start_revision=last, prev_kv=True)
    show(client.watch_once, "quiet", 0.05)
    responses, cancel = client.watch_prefix_response("w/", start_revision=first)
    show(next, responses)
    cancel()
    client.compact(last)
    show(lambda: client.watch("w/a", start_revision=first)[0])
    client.add_watch_prefix_callback("w/", received.put, start_revision=first)
    print(described_error(received.get(timeout=PATIENCE)))
    show(client.watch, "w/a", colour="red")


def leases(client):
    show(client.lease, 600, lease_id=7)
    show(client.lease, 600, 7)
    lease = etcd3.Lease(7, 600, client)
    client.put("leased", "1", lease)
    show(client.get, "leased")
    print(lease.keys == [b"leased"], lease.granted_ttl, 500 < lease.remaining_ttl <= 600)
    for _ in range(2):
        show(lease.refresh)
        show(client.refresh_lease, 7)
        show(lease.revoke)
    show(client.get_lease_info, 7)
    show(client.get, "leased")


def locks(client):
    lock, other = client.lock("report", ttl=600), client.lock("report")
    print(lock.key, lock.name, lock.ttl, other.ttl, lock.lease, len(lock.uuid))
    show(lock.refresh)
    for call in (lock.is_acquired, lock.release, lock.acquire, lock.is_acquired):
        show(call)
    value, metadata = client.get("/locks/report")
    print(value == lock.uuid, metadata.lease_id == lock.lease.id, lock.refresh()[0].TTL)
    show(other.acquire, 0)
    show(other.acquire, timeout=0.05)
    for call in (other.refresh, other.is_acquired, other.release, lock.release, lock.release):
        show(call)
    with other as held:
        print(held is other, held.is_acquired())
    show(client.get, other.key)


def maintenance(client):
    [member] = client.members
    status = client.status()
    print(inspect.isgenerator(client.members), member.id, member.name, member.peer_urls)
    print(sorted(vars(status)), status.version, status.leader.id, status.raft_term)
    print(type(client.hash()), str(member).partition("client urls")[0])
    show(client.defragment)
    show(client.create_alarm)
    show(client.put, "full", "1")
    show(client.list_alarms, alarm_type="no space")
    show(client.list_alarms, alarm_type="fire")
    show(lambda: member.active_alarms)
    show(client.disarm_alarm)
    show(client.disarm_alarm, member.id)
    for change in [
        (client.add_member, list(member.peer_urls)),
        (client.add_member, ["no URL"]),
        (client.remove_member, 1),
        (client.update_member, 1, ["http://127.0.0.1:1"]),
        (member.update, list(member.peer_urls)),
    ]:
        client.put("between", "")  # etcd 3.5.1 can drop a change that directly follows another
        show(*change)
    file = io.BytesIO()
    show(client.snapshot, file)
    print(hashlib.sha256(file.getvalue()[:-32]).digest() == file.getvalue()[-32:])


def modules(client):
    print(etcd3.__version__, client.uses_secure_channel, client.timeout, client.call_credentials)
    print(etcdrpc.NOSPACE, etcdrpc.AlarmType.Name(1), etcdrpc.RangeRequest.DESCEND)
    print(etcdrpc.WatchCreateRequest.FilterType.Value("NODELETE"), etcdrpc.kv_pb2.Event.DELETE)
    print(etcdrpc.rpc_pb2.PutResponse is type(client.put("m", "1")))
    show(utils.increment_last_byte, b"a/")
    show(utils.increment_last_byte, b"a\xff")
    show(utils.increment_last_byte, b"")
    show(utils.lease_to_id, None)
    show(utils.lease_to_id, "12")


def connections(client, unused_port):
    limits = [("grpc.max_send_message_length", 100), ("grpc.keepalive_time_ms", 10000)]
    with etcd3.Etcd3Client(HOST, str(PORT), grpc_options=limits) as limited:
        show(limited.put, "small", "1")
        show(lambda: status_of(limited.put, "large", "1" * 100))
    show(limited.get, "small")
    with etcd3.client(HOST, int(unused_port), timeout=0.5) as absent:
        show(absent.get, "a")
        show(absent.put, "a", "1")
        show(absent.get_all)
        show(lambda: status_of(list, absent.members))
    show(etcd3.client, HOST, PORT, ca_cert="no such file")
    show(etcd3.client, HOST, PORT, ca_cert=__file__, cert_key=__file__)


def status_of(function, *arguments):
    """For errors whose text comes from the gRPC library."""
    try:
        function(*arguments)
    except grpc.RpcError as error:
        return str(error.code())


def everything(unused_port):
    with etcd3.client(HOST, PORT, timeout=PATIENCE) as client:
        for program in (keys, transactions, watches, leases, modules, maintenance):
            program(client)
        connections(client, unused_port)
        locks(client)


def secure(folder):
    """For a server with certificates, and with the user `reader`, who may read `open`."""
    files = f"{folder}/ca.pem", f"{folder}/etcd-key.pem", f"{folder}/etcd.pem"
    show(etcd3.client, HOST, PORT, *files, user="reader", password="wrong")
    with etcd3.client(HOST, PORT, *files, PATIENCE, "reader", "secret") as client:
        print(client.uses_secure_channel, client.call_credentials is None)
        show(client.get, "open")
        show(client.put, "open", "2")
        print(client.watch_once("open", PATIENCE, start_revision=1).value)
    for name in ("localhost", "another.invalid"):
        options = [("grpc.ssl_target_name_override", name)]
        with etcd3.client(HOST, PORT, *files, grpc_options=options) as client:
            show(client.get, "open")
    with etcd3.client(HOST, PORT, ca_cert=files[0]) as client:
        show(client.get, "open")


def count(workers, rounds):
    """Add to a counter under a lock, once all workers have started.  Nothing else protects it."""
    with etcd3.client(HOST, PORT, timeout=PATIENCE) as client:
        client.put("started", "")
        starts, cancel = client.watch("started", start_revision=1)
        next(event for event in starts if event.version == int(workers))
        cancel()
        lock = client.lock("counter")
        for _ in range(int(rounds)):
            while not lock.acquire(timeout=1):  # 0.12 can miss a release, and then waits in vain
                pass
            value = int(client.get("counter")[0] or 0)
            time.sleep(0.005)  # lets a second holder, if there were one, read the same value
            client.put("counter", str(value + 1))
            assert lock.release()


if __name__ == "__main__":
    globals()[sys.argv[3]](*sys.argv[4:])
