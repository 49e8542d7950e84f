"""The fast path for reads from a member that runs on another thread of this process.

Most of the time of such a read would go into waking the client's own Trio run, once for the request
and once for the response.  So the caller runs the method of `KV` itself, and hands the request to
the member's thread.  The fast path makes one attempt.  Logins, retries, timeouts and the errors of
a closed client are left to the general path, which is safe because a read may be repeated.
"""

from collections.abc import Awaitable, Callable
from math import inf
from typing import cast

from google.protobuf.message import Message

from trioetcd.client.kv import KV
from trioetcd.client.transport.credentials import NEEDS_TOKEN
from trioetcd.client.transport.endpoints import LOCAL, CallKind, Endpoints, Kind
from trioetcd.client.transport.namespace import with_prefix
from trioetcd.wire.grpc.client.errors import ChannelClosed
from trioetcd.wire.grpc.client.failures import classify
from trioetcd.wire.grpc.health_probe import HAS_LEADER
from trioetcd.wire.grpc.local.threads import Result, ThreadConnection
from trioetcd.wire.http2.headers import Headers

# These methods await nothing but one `Endpoints.call`, so they need no Trio task.
DIRECT_READS = {KV.get, KV.text, KV.get_prefix, KV.get_from, KV.range, KV.count_prefix}

type Exchange = Callable[[ThreadConnection, str, bytes, Headers], Awaitable[Result]]
"""Makes a call, and waits for it in the caller's way.  It returns None if it has given up."""


class NeedsGeneralPath(Exception):
    """The caller has to repeat the read in the client's Trio run."""


def direct_reader(endpoints: Endpoints, connection: ThreadConnection, exchange: Exchange) -> KV:
    """An object for the `DIRECT_READS`, each of which may raise NeedsGeneralPath."""
    return KV(cast("Endpoints", _DirectEndpoints(endpoints, connection, exchange)))


class _DirectEndpoints:
    def __init__(
        self, endpoints: Endpoints, connection: ThreadConnection, exchange: Exchange
    ) -> None:
        self._endpoints = endpoints
        self._connection = connection
        self._exchange = exchange

    async def call[A: Message](
        self, path: str, request: bytes, kind: Kind[A], call_kind: CallKind
    ) -> A:
        """Like the first attempt of `Endpoints.call`."""
        endpoints = self._endpoints
        metadata = () if endpoints._credentials is None else endpoints._credentials._metadata
        if metadata is None or endpoints.timeout != inf or endpoints.lifetime.has_ended:
            raise NeedsGeneralPath
        if call_kind is not LOCAL:
            metadata = HAS_LEADER + metadata  # only the general path waits for an election
        if endpoints.prefix:
            request = with_prefix(endpoints.prefix, path, request)
        result = await self._exchange(self._connection, path, request, metadata)
        if isinstance(result, bytes):
            return endpoints.decode(kind, result)
        if (
            result is None
            or isinstance(result, (ChannelClosed, *NEEDS_TOKEN))
            or classify(result).is_transient
        ):
            raise NeedsGeneralPath
        endpoints.advise(result)
        raise result
