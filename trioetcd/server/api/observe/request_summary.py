"""Short descriptions of requests for logs, with keys but without values and passwords.

Source: etcd api/etcdserverpb/raft_internal_stringer.go.
"""

from collections.abc import Iterator
from types import ModuleType

from google.protobuf.message import DecodeError, Message

from trioetcd.wire.pb import etcdserverpb, learnerpb, quotapb, v3electionpb, v3lockpb
from trioetcd.wire.pb.pool import word_of

MAX_CHARACTERS = 500  # in a description; a transaction may have hundreds of operations
_HIDDEN = {"value", "password", "hashedPassword", "token", "blob"}
# By service: its methods, with the name of the request's type if it does not follow the method's.
_NAMED: tuple[tuple[str, ModuleType, str], ...] = (
    (
        "etcdserverpb.KV",
        etcdserverpb,
        "Range RangeStream:Range Put DeleteRange Txn Compact:Compaction",
    ),
    ("etcdserverpb.Lease", etcdserverpb, "LeaseGrant LeaseRevoke LeaseTimeToLive LeaseKeepAlive"),
    ("etcdserverpb.Cluster", etcdserverpb, "MemberAdd MemberRemove MemberUpdate MemberPromote"),
    ("etcdserverpb.Maintenance", etcdserverpb, "Alarm HashKV MoveLeader Downgrade"),
    (
        "etcdserverpb.Auth",
        etcdserverpb,
        "Authenticate UserAdd:AuthUserAdd UserGet:AuthUserGet UserDelete:AuthUserDelete "
        "UserChangePassword:AuthUserChangePassword UserGrantRole:AuthUserGrantRole "
        "UserRevokeRole:AuthUserRevokeRole RoleAdd:AuthRoleAdd RoleGet:AuthRoleGet "
        "RoleDelete:AuthRoleDelete RoleGrantPermission:AuthRoleGrantPermission "
        "RoleRevokePermission:AuthRoleRevokePermission",
    ),
    ("learnerpb.Learners", etcdserverpb, "Add:MemberAdd"),
    ("learnerpb.Learners", learnerpb, "AddReplica"),
    ("quotapb.Quotas", quotapb, "Set Remove"),
    ("v3lockpb.Lock", v3lockpb, "Lock Unlock"),
    ("v3electionpb.Election", v3electionpb, "Campaign Proclaim Leader Observe:Leader Resign"),
)
_REQUESTS = {
    f"/{service}/{method}": getattr(module, f"{request or method}Request")
    for service, module, methods in _NAMED
    for method, _, request in (pair.partition(":") for pair in methods.split())
}


def request_of(path: str, payload: bytes) -> Message | None:
    """The parsed request; None if the method's requests are empty, or the bytes are malformed."""
    kind = _REQUESTS.get(path)
    if kind is None:
        return None
    try:
        request: Message = kind.FromString(payload)
    except DecodeError:
        return None
    return request


def summarize(path: str, payload: bytes) -> str:
    request = request_of(path, payload)
    return "" if request is None else summarize_message(request)


def summarize_message(message: Message) -> str:
    """A message as etcd logs it, such as `key:"a" value_size:3`."""
    text = ""
    for piece in _pieces(message):
        text += piece
        if len(text) > MAX_CHARACTERS:  # the rest is not shown, and may be long
            return text[:MAX_CHARACTERS] + "…"
    return text


def _pieces(message: Message) -> Iterator[str]:
    space = ""
    for field, value in message.ListFields():
        if field.name in _HIDDEN:
            yield f"{space}{field.name}_size:{len(value)}"
            space = " "
            continue
        single = isinstance(value, Message | bytes | str | int | float)
        for one in (value,) if single else value:
            yield f"{space}{field.name}:"
            space = " "
            if isinstance(one, Message):
                yield "<"
                yield from _pieces(one)
                yield ">"
            elif isinstance(one, bytes):
                yield f'"{_quoted(one)}"'
            elif isinstance(one, str):
                yield f'"{one}"'
            elif field.enum_type is not None:
                yield word_of(field.enum_type, one)
            else:
                yield str(one).lower()


def _quoted(data: bytes) -> str:
    return data.decode("utf-8", "backslashreplace").replace('"', r"\"")
