"""For parts.py: which part of a call each function of a member belongs to.

Keys are folders, files, and beginnings of functions' names; the longest key that fits decides.  So
a new file has the part of its folder.
"""

CALLER = "the caller's"  # helpers of many parts: the time counts for the function that called them
REST = "the rest"

PARTS: dict[str, tuple[str, ...]] = {  # in the order in which a write meets them
    "Trio: waiting, task switches, inboxes": (
        "trio/_core/",
        "actors/kernel/",
    ),
    "sockets read and written": ("wire/net/", "wire/port/"),
    "TLS": ("wire/certificates/", "wire/tls/"),
    "requests: HTTP/2 and gRPC": ("wire/grpc/", "wire/http1/", "wire/http2/"),
    "requests checked, made log entries": ("server/api/",),
    "raft": ("actors/raft/",),
    "log: records encoded": ("actors/wal/",),
    "log: file written and synced": ("actors/wal/disk.py",),
    "entries applied": ("actors/apply/", "actors/auth/", "actors/cluster/", "actors/lease/"),
    "keys, revisions and ranges": ("actors/mvcc/",),
    "rows for the database, and from it": ("actors/backend/", "actors/bolt/"),
    "answers: headers, HTTP/2 and gRPC": (
        "server/api/pipeline/header.py",
        "server/api/pipeline/proposals.py:PendingProposals._applied",
        "wire/grpc/server/connection.py:Connection.flush",
        "wire/back_pressure/",
        "wire/grpc/server/fast_path.py:FastPath.answer",
        "wire/grpc/server/streams.py:Streams.take",
        "wire/grpc/server/service.py:UnaryCall.reply",
        "wire/http2/send_queue.py",
    ),
    "messages between members": (
        "actors/raft/codec.py",
        "server/peer/",
        "wire/grpc/client/",
        "wire/grpc/server/fast_path.py:FastPath._read_data",
        "wire/grpc/server/streaming_call.py",
        "wire/http2/client_connection.py",
        "wire/http2/client_fast_path.py",
        "wire/http2/client_stream.py",
        "wire/http2/headers.py:RequestEncoder",
    ),
    "notices, counts and times": (
        "actors/apply/applier.py",
        "actors/backup/",
        "actors/snapshot/",
        "actors/watch/",
        "server/api/observe/",
        "server/api/pipeline/proposals.py:PendingProposals._record",
        "server/metrics/",
        "server/errors.py",
        "server/integrity/",
        "server/log_messages.py",
        "server/memory.py",
        "server/node/",
        "server/offline/",
        "server/startup/",
        "server/storage/",
        "wire/support/timing.py",
    ),
    REST: ("cli/", "server/audit.py", "server/config/", "server/discovery/", "server/healing/"),
    CALLER: (
        "wire/",
        "wire/pb/",
        "wire/support/",
        "wire/grpc/framing.py",
        "wire/http2/frames.py",
    ),
}
_PART_OF_KEY = {key: part for part, keys in PARTS.items() for key in keys}


def place_of(path: str, function: str) -> str:
    """A function's place in the table, as `folder/file.py:function`, wherever it is installed."""
    for package, kept in (("/trio/_core/", "trio/_core/"), ("/trioetcd/", "")):
        _, found, rest = path.rpartition(package)
        if found:
            return f"{kept}{rest}:{function}"
    return f"{path}:{function}"


def part_of(place: str) -> str | None:
    """The part that a place belongs to; None for other libraries, which count for their caller."""
    key = max((key for key in _PART_OF_KEY if place.startswith(key)), key=len, default=None)
    return None if key is None else _PART_OF_KEY[key]
