"""The part of a caller's metadata that the proxy forwards.  The proxy never adds any."""

from collections.abc import Iterable

from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.grpc.metadata import CLIENT_VERSION
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.http2.headers import Headers

# A member may close the connection, which all callers share, when it gets huge header fields.
MAX_VALUE_BYTES = 16 << 10

_CREDENTIALS = ("token", "authorization")
_FORWARDED = (*_CREDENTIALS, "hasleader", CLIENT_VERSION, "traceparent", "tracestate")


def forwarded(context: Context) -> Headers:
    """The header fields for a call that belongs to one caller.  Raises Refused."""
    return _fields(context, _FORWARDED)


def credentials_of(context: Context) -> Headers:
    """The header fields that identify the caller; empty if it has no token.  Raises Refused."""
    return _fields(context, _CREDENTIALS)


def _fields(context: Context, names: Iterable[str]) -> Headers:
    """The first value of each name, which is the only one that members read."""
    fields = []
    for name in names:
        if values := context.metadata.get(name):
            if len(values[0]) > MAX_VALUE_BYTES:
                text = f"grpc-proxy: the metadata {name} is longer than {MAX_VALUE_BYTES} bytes"
                raise Refused(Status.RESOURCE_EXHAUSTED, text)
            fields.append((name.encode(), values[0]))
    return tuple(fields)
