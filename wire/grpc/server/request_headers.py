"""Classifies request headers: malformed, a gRPC call, or plain HTTP.

Some gRPC calls that RFC 9113 forbids are accepted, because etcd accepts them and proxies and
clients send them: blanks around a value, headers of a connection (`keep-alive`, `upgrade`), `te`
with any value, a `host` that differs from the authority, no authority or scheme at all.
Source: RFC 9113 §8.2, §8.3; grpc/doc/PROTOCOL-HTTP2.md; golang.org/x/net http2/frame.go
(`readMetaFrame`); grpc-go internal/transport/http2_server.go (`operateHeaders`).
"""

from collections.abc import Callable
from dataclasses import replace
from operator import itemgetter

from trioetcd.wire.errors import DeadlineExceeded, EtcdError, Refused, Status
from trioetcd.wire.grpc.metadata import metadata_of, parse_timeout
from trioetcd.wire.grpc.server.service import (
    GRPC,
    ArrivalCounts,
    BatchHandler,
    Context,
    Method,
    Registry,
    ServerStream,
    UnaryCall,
)
from trioetcd.wire.http2.frames import Code
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Peer
from trioetcd.wire.origins import REFUSED

TOO_SHORT = 20e-6  # seconds; a call with less time is answered with DeadlineExceeded at once
CACHED_LISTS = 64  # header lists per connection; a client with more different ones gains little

_TIMEOUT, _LENGTH = b"grpc-timeout", b"content-length"
_name_of, _value_of = itemgetter(0), itemgetter(1)


class CallBatch:
    """The calls for one handler that have arrived in one chunk from the socket."""

    __slots__ = ("calls", "handler")

    def __init__(self, handler: BatchHandler) -> None:
        self.handler = handler
        self.calls: list[UnaryCall] = []

    def add(self, calls: list[UnaryCall], ready: list[CallBatch]) -> None:
        """Add at least one call; `ready` lists the batches that have any."""
        if not self.calls:
            ready.append(self)
        self.calls += calls


class CallHeaders:
    """The parsed headers of a gRPC call; shared by calls with the same headers."""

    __slots__ = (
        "batch",
        "body_bytes",
        "context",
        "counts",
        "fault",
        "method",
        "timeout",
    )

    def __init__(
        self,
        method: Method,
        context: Context,
        batch: CallBatch,
        body_bytes: int | None,
        counts: ArrivalCounts | None = None,
    ) -> None:
        self.method = method
        self.counts = counts or method.counts.of(context.metadata)
        self.context = context
        self.timeout = context.timeout
        self.batch = batch  # where its calls go
        self.body_bytes = body_bytes  # content-length
        self.fault: EtcdError | None = None  # if set, the call is answered with it


class ClassifiedHeaders:
    """What one header block means.

    `call` is set if the block opens a gRPC call.  `fast_call` is the same object, or None if the
    call has a fault.  `refusal` is set if no request may begin with these headers: the stream is
    reset with this code.
    """

    __slots__ = ("call", "fast_call", "headers", "refusal")

    def __init__(
        self, headers: Headers, call: CallHeaders | None = None, refusal: Code | None = None
    ) -> None:
        self.headers = headers
        self.call = call
        self.fast_call = None if call is None or call.fault else call
        self.refusal = refusal

    @property
    def body_bytes(self) -> int | None:
        return next((int(value) for name, value in self.headers if name == _LENGTH), None)

    @property
    def for_h2(self) -> Headers:
        """The fields without content-length: `Stream` checks that, for DATA of either path."""
        return () if self.refusal else tuple([one for one in self.headers if one[0] != _LENGTH])


# Stands for a header list over the limit.  gRPC clients read this code as RESOURCE_EXHAUSTED.
TOO_MANY_HEADERS = ClassifiedHeaders((), refusal=Code.ENHANCE_YOUR_CALM)


class HeaderClassifier:
    """Classifies one connection's request headers, with a cache.

    Go's clients send a new timeout with every call and the same other fields, so the cache is keyed
    by the fields without the timeout.
    """

    def __init__(self, registry: Registry, peer: Peer, tasks: BatchHandler) -> None:
        """`tasks` gets the calls of methods that have no batch handler."""
        self._registry = registry
        self._peer = peer
        self._tasks = tasks
        self._batches: dict[BatchHandler, CallBatch] = {}
        self._known: dict[Headers, ClassifiedHeaders] = {}

    def __call__(self, headers: Headers) -> ClassifiedHeaders:
        at = len(headers) - 1
        while at >= 0 and headers[at][0] != _TIMEOUT:  # it is usually one of the last fields
            at -= 1
        others = headers if at < 0 else headers[:at] + headers[at + 1 :]
        known = self._known.get(others) or self._remember(others)
        if at < 0:
            return known
        shared = known.fast_call
        # If the other fields still have a timeout, the request has that field twice.
        if shared is None or shared.timeout is not None:
            return self._interpret(headers)
        same, fault = shared.context, None
        try:
            seconds = seconds_of(headers[at][1])
        except EtcdError as error:
            seconds, fault = None, error
        context = Context(
            same.path, same.metadata, same.peer, seconds, same.encoding, same.content_type
        )
        call = CallHeaders(shared.method, context, shared.batch, shared.body_bytes, shared.counts)
        call.fault = fault
        return ClassifiedHeaders(headers, call)

    def _remember(self, headers: Headers) -> ClassifiedHeaders:
        if len(self._known) >= CACHED_LISTS:
            self._known.clear()
        known = self._known[headers] = self._interpret(headers)
        return known

    def _interpret(self, headers: Headers) -> ClassifiedHeaders:
        return classify(headers, self._registry, self._peer, self._batch_for)

    def _batch_for(self, method: Method) -> CallBatch:
        handler = method.batch or method.each_message or self._tasks
        return self._batches.setdefault(handler, CallBatch(handler))


def classify(
    headers: Headers, registry: Registry, peer: Peer, batch: Callable[[Method], CallBatch]
) -> ClassifiedHeaders:
    """Classify a header list, without a cache."""
    found = fields_of(headers)
    if found is None or b":method" not in found:
        return ClassifiedHeaders(headers, refusal=Code.PROTOCOL_ERROR)
    content_type = found.get(b"content-type", b"")
    if found[b":method"] != b"POST" and is_grpc(content_type):
        return ClassifiedHeaders(headers, refusal=Code.PROTOCOL_ERROR)
    if not is_grpc(content_type):
        return ClassifiedHeaders(headers, refusal=None if _is_plain(found) else Code.PROTOCOL_ERROR)
    path = found.get(b":path", b"")
    known = registry.methods.get(path)
    method = known or Method(path.decode("ascii", "replace"), stream=_unknown)
    length = found.get(b"content-length")
    body_bytes = None if length is None else int(length)
    context, fault = Context(method.path, {}, peer), None
    try:
        if b"origin" in found and not registry.origins.admits(headers):
            raise Refused(Status.PERMISSION_DENIED, REFUSED)
        if known is None:
            raise registry.unknown(method.path)
        context = context_of(headers, found, peer)
    except EtcdError as error:
        fault = error
    if content_type != GRPC:
        context = replace(context, content_type=content_type)
    call = CallHeaders(method, context, batch(method), body_bytes)
    call.fault = fault
    return ClassifiedHeaders(headers, call)


def _is_plain(fields: dict[bytes, bytes]) -> bool:
    """Whether a request that is not gRPC keeps RFC 9113 §8.2.2 and §8.3.1, as etcd demands."""
    is_complete = bool(fields.get(b":path") and fields.get(b":scheme"))
    has_valid_te = fields.get(b"te", b"").lower() in (b"", b"trailers")
    return is_complete and has_valid_te and _OF_CONNECTIONS.isdisjoint(fields)


async def _unknown(stream: ServerStream) -> None:
    """Stands for the handler of an unknown method, whose calls are refused when they open."""


def fields_of(headers: Headers) -> dict[bytes, bytes] | None:
    """Return the last value of each field; None if any is malformed, RFC 9113 §8.2, §8.3.

    Field names and values are checked as golang.org/x/net checks them.
    """
    found = dict(headers)
    # Pseudo-headers must come first, and once each.  Any that is late, repeated or unknown puts one
    # among `names`, where its colon fails the check.
    pseudo = len(_PSEUDO.intersection(found))
    names = list(map(_name_of, headers[pseudo:]))
    if not all(names) or b"".join(names).translate(None, _NAME_BYTES):
        return None
    if b"".join(map(_value_of, headers)).translate(None, _VALUE_BYTES):
        return None
    length = found.get(_LENGTH)
    if length is not None and not _is_length(length):
        return None
    return found if len(found) == len(headers) or _lengths_agree(headers) else None


def _is_length(value: bytes) -> bool:
    return value.isdigit() and len(value) <= _LENGTH_DIGITS


def _lengths_agree(headers: Headers) -> bool:
    """Whether each content-length is the same number."""
    values = [value for name, value in headers if name == _LENGTH]
    return all(map(_is_length, values)) and len(set(map(int, values))) <= 1


def are_trailers(headers: Headers) -> bool:
    """Whether these fields may follow a request's body, RFC 9113 §8.1."""
    fields = fields_of(headers)
    return fields is not None and not any(name[:1] == b":" for name in fields)


def context_of(headers: Headers, found: dict[bytes, bytes], peer: Peer) -> Context:
    """Build the context of a gRPC request from its headers.

    Raises:
        EtcdError: the call must be answered with this, whatever its message.
    """
    timeout = found.get(_TIMEOUT)
    seconds = None if timeout is None else seconds_of(timeout)
    encoding = found.get(b"grpc-encoding", b"identity")
    if encoding not in (b"identity", b"gzip"):
        shown = encoding.decode("ascii", "replace")
        raise Refused(
            Status.UNIMPLEMENTED,
            f'grpc: Decompressor is not installed for grpc-encoding "{shown}"',
        )
    path = found.get(b":path", b"").decode("ascii", "replace")
    return Context(path, metadata_of(headers), peer, seconds, encoding)


def seconds_of(timeout: bytes) -> float:
    """Parse a `grpc-timeout` into seconds.  Raises DeadlineExceeded for less than TOO_SHORT."""
    seconds = parse_timeout(timeout)
    if seconds < TOO_SHORT:
        raise DeadlineExceeded
    return seconds


def is_grpc(content_type: bytes) -> bool:
    """Whether this is `application/grpc`, alone or with a subtype or parameters."""
    rest = content_type.removeprefix(GRPC)
    return rest != content_type and (not rest or rest[:1] in (b"+", b";"))


_LENGTH_DIGITS = 15  # of a content-length; every limit has fewer
_OF_CONNECTIONS = frozenset(
    b"connection keep-alive proxy-connection transfer-encoding upgrade".split()
)
_PSEUDO = frozenset({b":method", b":scheme", b":path", b":authority"})
_NAME_BYTES = b"abcdefghijklmnopqrstuvwxyz0123456789-_.!#$%&'*+^`|~"
_VALUE_BYTES = bytes((ord("\t"), *range(0x20, 0x7F), *range(0x80, 0x100)))  # no control characters
