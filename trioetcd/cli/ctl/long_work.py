"""Calls whose duration grows with the store, such as a large read or a defragmentation.

The default of --command-timeout is there to notice a cluster that does not serve.  So for these
calls it applies to a small probe instead, and the user sees the time that has passed.  A limit that
the user has set applies to the call itself.  `watchdog.py` notices a member that passes the probes
and does no work.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, nullcontext, suppress
from enum import Enum, auto
from math import inf
from typing import TYPE_CHECKING

import trio

from trioetcd.cli.ctl.endpoints import reason_of
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.ctl.watchdog import unless_stalled
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.progress import Progress
from trioetcd.client.errors import MaybeApplied
from trioetcd.client.transport.endpoints import Kind
from trioetcd.client.values import ALL
from trioetcd.wire.errors import EtcdError, PermissionDenied
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.tasks import background_tasks

if TYPE_CHECKING:
    from google.protobuf.message import Message

PROBE_SECONDS = 1.0  # between two probes, and before the first
TICK_SECONDS = 2.0  # the default limit is no multiple, so a dead cluster's error comes alone
MAX_SECONDS = 3600.0  # for a call to a server that responds to all probes
MAYBE_APPLIED = "the change may have been applied, or may still be: check before you repeat it"
_STATUS = "/etcdserverpb.Maintenance/Status"


class Work(Enum):
    """What a long call does to its server, which decides how the server is probed."""

    READ = auto()  # small reads pass it, so they are the probes, and it needs no watchdog
    BLOCKING = auto()  # a small read may wait for it, as for etcd's scan of its history
    WRITE = auto()  # like BLOCKING, and after a failure the change may have been applied


async def long_call[A: Message](
    session: Session,
    what: str,
    path: str,
    request: Message,
    kind: Kind[A],
    *,
    is_write: bool = False,
) -> A:
    """Like `Session.call`; `what` names the work for the user."""
    async with long_work(session, what, path=path, work=Work.WRITE if is_write else Work.READ):
        return await session.call(path, request, kind, is_write=is_write, seconds=inf)


async def long_call_at[A: Message](
    session: Session,
    what: str,
    endpoint: str,
    path: str,
    request: Message,
    kind: Kind[A],
    max_seconds: float = MAX_SECONDS,
) -> A:
    """Like `Session.call_at`, for work during which a member may respond to HTTP only."""
    if session.has_own_limit:
        return await session.call_at(endpoint, path, request, kind)
    with suppress(EtcdError):  # HTTP would not show that a login waits for a leader
        status = etcdserverpb.StatusRequest()
        await session.call_at(endpoint, _STATUS, status, etcdserverpb.StatusResponse)
    async with long_work(session, what, endpoint, max_seconds, path=path):
        return await session.call_at(endpoint, path, request, kind, inf)


@asynccontextmanager
async def long_work(
    session: Session,
    what: str,
    endpoint: str = "",
    max_seconds: float = MAX_SECONDS,
    *,
    path: str = "",
    work: Work = Work.BLOCKING,
) -> AsyncIterator[None]:
    """Like `Session.limit`, but each response of the cluster or `endpoint` restarts the default.

    If the user has set --command-timeout, only that limit applies.  Otherwise the block fails after
    `max_seconds`, after the default of that flag without a response to a probe, or when the
    watchdog finds a stall.  `path` is that of the block's call, by which the watchdog finds the
    member that has it.
    """
    if not endpoint:
        await session.client()  # it has to be opened outside of any cancel scope
    max_silence = inf if session.has_own_limit else session.parsed.seconds("command-timeout")
    has_responded = False

    async def probe() -> None:
        # The deadline that moves is not around the block: a call sends its deadline to the server.
        nonlocal has_responded
        with trio.move_on_after(max_silence) as silence:
            while True:
                await trio.sleep(PROBE_SECONDS)
                if await _responds(session, endpoint, work):
                    has_responded, silence.deadline = True, trio.current_time() + max_silence
        limit.cancel()  # the block then fails as if its time were over

    endpoints = [endpoint] if endpoint else session.endpoints
    method = path.rpartition("/")[2]
    watchdog = nullcontext() if work is Work.READ else unless_stalled(session, endpoints, method)
    try:
        with session.limit(0 if session.has_own_limit else max_seconds, endpoint) as limit:
            async with (
                elapsed_time(session, what, is_logged=not session.has_own_limit),
                background_tasks(probe),
                watchdog,
            ):
                yield
    except (CommandFailed, MaybeApplied) as error:
        # A cluster that has not responded to any probe gets the usual error of a dead cluster.
        if not (work is Work.WRITE and has_responded):
            raise
        raise CommandFailed(f"{reason_of(error)}; {MAYBE_APPLIED}") from error


@asynccontextmanager
async def elapsed_time(
    session: Session, what: str, *, is_logged: bool = False
) -> AsyncIterator[None]:
    """Show for how long the block has been running, for work that cannot tell how far it is."""

    async def count() -> None:
        began = trio.current_time()
        while True:
            await trio.sleep(TICK_SECONDS)
            progress.show(f"{what}: {trio.current_time() - began:.0f} s")

    with Progress(session.console, is_logged=is_logged) as progress:
        async with background_tasks(count):
            yield


async def _responds(session: Session, endpoint: str, work: Work) -> bool:
    """Whether the endpoint runs; without one, whether the cluster serves.

    A small read shows that best, but it would wait for a long write, or for etcd's scan of its
    history.  For those, a voter has to know a leader.
    """
    if endpoint:
        from trioetcd.cli.ctl.member_http import unreachable_reason  # slow to import

        return not await unreachable_reason(session, endpoint)
    client = await session.client()
    try:
        if work is not Work.READ:
            with suppress(PermissionDenied):
                request, kind = etcdserverpb.StatusRequest(), etcdserverpb.StatusResponse
                status = await client.call(_STATUS, request, kind)
                return bool(status.leader) and not status.isLearner
        await client.range(ALL, b"", keys_only=True)
    except EtcdError as error:
        return isinstance(error, PermissionDenied)
    return True
