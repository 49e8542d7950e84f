"""Proposals: wraps requests into log entries, hands them to raft, and waits for their results.

All changes of the store pass through here.  The KV service proposes all writes of one chunk
together, other services one request at a time.
Source: etcd server/etcdserver/v3_server.go (processInternalRaftRequestOnce).
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import chain
from typing import Protocol

import trio

from trioetcd.actors.apply.operation import header_field, header_fields, tag_of, wrap
from trioetcd.actors.auth.store import ROOT
from trioetcd.actors.auth.tokens import ANONYMOUS, Identity
from trioetcd.actors.kernel import ActorStopped, Reply
from trioetcd.actors.lease.ids import IDGenerator
from trioetcd.actors.raft.proposal_timing import ProposalTiming
from trioetcd.actors.raft.types import Result
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.wire.errors import EtcdError, RequestTimeout, RequestTooLarge, Stopped
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.pb.varint import encode_length

DEFAULT_MAX_REQUEST_BYTES = 1_572_864
REQUEST_OVERHEAD_BYTES = 512 * 1024  # that gRPC accepts above the request limit


class RaftHandle(Protocol):
    """The part of raft's handle that proposals use."""

    @property
    def has_room(self) -> bool:
        """Whether the next proposal need not wait."""
        ...

    def try_propose(
        self,
        entries: Sequence[bytes],
        reply: Reply[list[Result]],
        timing: ProposalTiming,
        *,
        sources: Sequence[object],
    ) -> bool:
        """Do as `propose` without waiting; False if there is no room.  `sources` have sent them."""
        ...

    async def propose(
        self,
        entries: Sequence[bytes],
        reply: Reply[list[Result]],
        timing: ProposalTiming | None = None,
        term: int | None = None,
    ) -> object:
        """Hand over entries.  Waits for room only; `reply` gets the results, one for each entry."""
        ...


class Proposals:
    """Wraps requests into log entries and hands them to raft."""

    def __init__(
        self,
        raft: RaftHandle,
        ids: IDGenerator,
        permissions: Permissions,
        *,
        request_timeout: float,
        max_request_bytes: int = DEFAULT_MAX_REQUEST_BYTES,
    ) -> None:
        self.raft = raft
        self._next_id = ids.next
        self._anonymous_headers = chain.from_iterable(map(header_fields, iter(ids.next_run, 0)))
        self._permissions = permissions
        self.timeout = request_timeout
        self._max_bytes = max_request_bytes
        self.pending = 0  # without those of the KV service
        self.timed_out = 0

    def entry(
        self, tag: bytes, payload: bytes, who: Identity = ANONYMOUS, *, is_own: bool = False
    ) -> bytes:
        """The data of an entry, with the request's bytes as the client sent them.

        Requests of the member itself have no limit: with a low one it could not start to serve.

        Raises:
            RequestTooLarge: the whole entry is over the limit.
        """
        if who is ANONYMOUS:
            header = next(self._anonymous_headers)
        else:
            header = header_field(self._next_id(), who.username, who.revision)
        data = wrap(tag, payload, header)
        if len(data) > self._max_bytes and not is_own:
            raise RequestTooLarge
        return data

    def anonymous_entries(self, tag: bytes, payloads: list[bytes]) -> list[bytes]:
        """Do as `entry` for each request.  Raises RequestTooLarge if that holds for any."""
        join = b"".join
        entries = [
            join((tag, encode_length(len(payload)), payload, header))
            for payload, header in zip(payloads, self._anonymous_headers, strict=False)
        ]
        if max(map(len, entries)) > self._max_bytes:
            raise RequestTooLarge
        return entries

    async def propose(
        self, name: str, payload: bytes, caller: Context | None = None
    ) -> tuple[int, bytes]:
        """Propose one request ("lease_grant", …) and wait until it is applied.

        `context` is that of the client's call; None means the member itself.  Returns the store's
        revision, and the response's bytes without a header.

        Raises:
            EtcdError: it was refused, or, with RequestTimeout, may still be applied.
        """
        who = ANONYMOUS if caller is None else await self._permissions.who(caller)
        entry = self.entry(tag_of(name), payload, who, is_own=caller is None)
        return await self.propose_entry(entry)

    async def propose_as_leader(self, name: str, payload: bytes, term: int) -> tuple[int, bytes]:
        """`propose` what only a leader may decide, with all permissions.

        Raises:
            LeaderChanged: this member does not lead in this term; the proposal was not sent to the
                next leader, which may decide otherwise.
        """
        entry = self.entry(tag_of(name), payload, self._itself(), is_own=True)
        return await self.propose_entry(entry, term)

    async def propose_as_member(self, name: str, payload: bytes) -> tuple[int, bytes]:
        """`propose` with all permissions, for the member's own requests.  Raises EtcdError."""
        entry = self.entry(tag_of(name), payload, self._itself(), is_own=True)
        return await self.propose_entry(entry)

    def _itself(self) -> Identity:
        auth = self._permissions.auth
        return Identity(ROOT, auth.revision) if auth.enabled else ANONYMOUS

    async def propose_entry(self, data: bytes, term: int | None = None) -> tuple[int, bytes]:
        """`propose` an entry that `entry` has made; `term` as in `propose_as_leader`."""
        reply: Reply[list[Result]] = Reply()
        self.pending += 1
        try:
            with trio.move_on_after(self.timeout) as waiting:
                await self.raft.propose([data], reply, term=term)
                [result] = await reply.wait()
        except ActorStopped:
            raise Stopped from None
        finally:
            self.pending -= 1
        if waiting.cancelled_caught:
            self.timed_out += 1
            raise RequestTimeout
        if isinstance(result, EtcdError):
            raise result
        return result
