"""The format `fields`: lines of `"Name" : value`, for shell scripts.

Source: etcd etcdctl/ctlv3/command/printer_fields.go.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from typing import Any

from trioetcd.wire.go import go_quote
from trioetcd.wire.pb import authpb, etcdserverpb, mvccpb
from trioetcd.wire.pb.pool import word_of

type Rows = Iterable[tuple[str, object] | None]  # names and values; None is an empty line
_PERMISSIONS = authpb.Permission.Type.DESCRIPTOR


@dataclass(frozen=True)
class Bare:
    """A word that is printed without quotes."""

    text: str


@dataclass(frozen=True)
class Id:
    """The id of a cluster, member or lease, which --hex prints in hexadecimal from 3.6 on."""

    number: int
    digits: int = 0  # padded with zeros to this length


def lease(number: int) -> Id:
    return Id(number, 16)


def lines(rows: Rows, *, hex_ids: bool, zero_revision: bool) -> str:
    """The rows as text; `zero_revision` keeps the revision of a header that has none."""
    return "".join(
        "\n" if row is None else f'"{row[0]}" :{_shown(row[1], hex_ids)}\n'
        for row in rows
        if zero_revision or row != ("Revision", 0)
    )


def _shown(value: object, hex_ids: bool) -> str:
    """A value with the space before it."""
    match value:
        case bool():
            return " true" if value else " false"
        case bytes() | str():
            return f" {go_quote(value)}"
        case list():
            return "".join(_shown(one, hex_ids) for one in value)
        case Bare(text):
            return f" {text}"
        case Id(number, digits):
            return f" {number:0{digits}x}" if hex_ids else f" {number}"
    return f" {value}"


def header(message: Any) -> Rows:
    found = message.header
    return (
        ("ClusterID", Id(found.cluster_id)),
        ("MemberID", Id(found.member_id)),
        ("Revision", found.revision),
        ("RaftTerm", found.raft_term),
    )


def kv_rows(kv: mvccpb.KeyValue, before: str = "") -> Rows:
    return (
        (f"{before}Key", kv.key),
        (f"{before}CreateRevision", kv.create_revision),
        (f"{before}ModRevision", kv.mod_revision),
        (f"{before}Version", kv.version),
        (f"{before}Value", kv.value),
        (f"{before}Lease", lease(kv.lease)),
    )


def put_rows(answer: etcdserverpb.PutResponse) -> Rows:
    yield from header(answer)
    if answer.HasField("prev_kv"):
        yield from kv_rows(answer.prev_kv, "Prev")


def range_rows(answer: etcdserverpb.RangeResponse) -> Rows:
    yield from header(answer)
    for kv in answer.kvs:
        yield from kv_rows(kv)
    yield "More", answer.more
    yield "Count", answer.count


def delete_rows(answer: etcdserverpb.DeleteRangeResponse) -> Rows:
    yield from header(answer)
    yield "Deleted", answer.deleted
    for kv in answer.prev_kvs:
        yield from kv_rows(kv, "Prev")


def txn_rows(answer: etcdserverpb.TxnResponse) -> Rows:
    yield from header(answer)
    yield "Succeeded", answer.succeeded
    for response in answer.responses:
        match response.WhichOneof("response"):
            case "response_put":
                yield from put_rows(response.response_put)
            case "response_range":
                yield from range_rows(response.response_range)
            case "response_delete_range":
                yield from delete_rows(response.response_delete_range)
            case "response_txn":
                yield from txn_rows(response.response_txn)


def watch_rows(answer: etcdserverpb.WatchResponse) -> Rows:
    yield from header(answer)
    for event in answer.events:
        yield "Type", Bare("DELETE" if event.type else "PUT")
        if event.HasField("prev_kv"):
            yield from kv_rows(event.prev_kv, "Prev")
        yield from kv_rows(event.kv)


def permission_rows(answer: etcdserverpb.AuthRoleGetResponse) -> Rows:
    yield from header(answer)
    for permission in answer.perm:
        yield "PermType", Bare(" " + word_of(_PERMISSIONS, permission.permType))
        yield "Key", permission.key
        yield "RangeEnd", permission.range_end
