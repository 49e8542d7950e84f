"""lock, elect: hold a lock or a leadership until a signal, or while a command runs.

Source: etcd etcdctl/ctlv3/command/{lock,elect}_command.go, client/v3/concurrency/election.go.
"""

import signal
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress

import trio

from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.command_lock import command_lock
from trioetcd.cli.ctl.commands.keys import encoded, range_answer
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.pflag import Flag
from trioetcd.cli.subprocess_run import HAS_GUARDIAN, ChildFailed, Launcher
from trioetcd.client import Client, Hold, LeaseLost
from trioetcd.client.errors import WatchCompacted
from trioetcd.client.recipes.lock import DEFAULT_TTL
from trioetcd.client.values import prefix_range
from trioetcd.client.watch import WatchRange
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb, mvccpb
from trioetcd.wire.support.tasks import background_tasks

SIGNALS = (signal.SIGINT, signal.SIGTERM)
# A command that has to stop gets SIGTERM, and SIGKILL after a grace period.  This is the least
# grace while its lock is still held, and the most once the lock is lost.
STOP_SECONDS = 5


class Interruption:
    """Handles signals: waiting is given up, and a lock that is held is released.

    No signal aborts the release, to which the client gives at most its REVOKE_SECONDS.  While a
    command runs, SIGTERM asks it to stop, and Ctrl-C is left to the command, which gets that signal
    from the terminal.  Signals after its exit are ignored, so that its exit status is reported.
    """

    def __init__(self) -> None:
        self.scope = trio.CancelScope()
        self.is_holding = False
        self.runs_command = False
        self.stop_requested = trio.Event()

    def signalled(self, number: int) -> None:
        if self.runs_command:
            if number == signal.SIGTERM:
                self.stop_requested.set()
        elif self.is_holding and not self.stop_requested.is_set():
            self.stop_requested.set()
        else:
            self.scope.cancel()

    async def hold(self) -> None:
        """Wait for a signal."""
        self.is_holding = True
        await self.stop_requested.wait()


async def until_signal(work: Callable[[Interruption], Awaitable[None]]) -> None:
    """Run `work`.  Raises CommandFailed if a signal cancelled it."""
    interruption = Interruption()
    with trio.open_signal_receiver(*SIGNALS) as signals:

        async def listen() -> None:
            async for number in signals:
                interruption.signalled(number)

        async with background_tasks(listen):
            with interruption.scope:
                await work(interruption)
    if interruption.scope.cancelled_caught:
        raise CommandFailed("context canceled")


async def _show_key(session: Session, client: Client, key: bytes) -> None:
    """Print the key as `get` does; a slow answer does not give up the lock."""
    answer = await client.call(
        "/etcdserverpb.KV/Range",
        etcdserverpb.RangeRequest(key=key),
        etcdserverpb.RangeResponse,
    )
    if not answer.kvs:
        raise CommandFailed("lock lost on init")
    session.show(range_answer(answer, as_hex=session.style.hex))


# lock


async def lock(invocation: Invocation) -> None:
    if not invocation.arguments:
        raise Misused("lock takes a lock name argument and an optional command to execute")
    name, *command = invocation.arguments
    # Scripts for etcdctl rely on its commands getting no input, as in a `while read` loop.
    launcher = Launcher(invocation.session.console, passes_input=invocation.program != "etcdctl")
    client = await invocation.session.client()
    # Zero or less selects the default: client/v3/concurrency/session.go (WithTTL).
    ttl = max(invocation.parsed.number("ttl"), 0) or DEFAULT_TTL

    async def work(interruption: Interruption) -> None:
        try:
            if command:
                async with command_lock(client, encoded(name), ttl, _short_grace(ttl)) as held:
                    interruption.runs_command = True
                    await _run_with(launcher, held, command, interruption.stop_requested, ttl)
            else:
                async with client.lock(encoded(name), ttl=ttl) as held:
                    await _show_key(invocation.session, client, held.key)
                    await interruption.hold()
        except LeaseLost as lost:
            raise CommandFailed("session expired") from lost

    await until_signal(work)


def _short_grace(ttl: int) -> float:
    """The seconds from SIGTERM to SIGKILL, if the lock is lost or this process is killed.

    The lease is longer by this time, so that the command has ended before the lock passes on.
    """
    return min(ttl / 2, STOP_SECONDS) if HAS_GUARDIAN else STOP_SECONDS


async def _run_with(
    launcher: Launcher, held: Hold, command: Sequence[str], stop: trio.Event, ttl: int
) -> None:
    """Run a command.  Raises CommandFailed, with its exit status, if it fails."""
    variables = {
        "ETCD_LOCK_KEY": held.key.decode(errors="surrogateescape"),
        "ETCD_LOCK_REV": str(held.token),
    }
    grace = max(ttl, STOP_SECONDS)  # after our own SIGTERM; the lease is renewed meanwhile
    try:
        await launcher.run_guarded(
            command, variables, stop, grace=grace, short_grace=_short_grace(ttl)
        )
    except ChildFailed as failed:
        raise CommandFailed(str(failed), failed.status) from failed


# elect


async def elect(invocation: Invocation) -> None:
    arguments = invocation.arguments
    if not 1 <= len(arguments) <= 2:
        raise Misused("elect takes one election name argument and an optional proposal argument")
    name = encoded(arguments[0])
    client = await invocation.session.client()
    if invocation.parsed.is_on("listen"):
        if len(arguments) > 1:
            raise Misused("proposal given but -l is set")
        await until_signal(lambda interruption: _observe(invocation.session, name, interruption))
    elif len(arguments) == 1:
        raise Misused("no proposal argument but -l not set")
    else:
        proposal = encoded(arguments[1])
        await until_signal(lambda one: _campaign(invocation.session, client, name, proposal, one))


async def _observe(session: Session, name: bytes, interruption: Interruption) -> None:
    """Follow the election until a signal, which is no failure."""

    def show(answer: etcdserverpb.RangeResponse) -> None:
        session.show(range_answer(answer, as_hex=session.style.hex))

    async def until_asked() -> None:
        await interruption.hold()
        watching.cancel()

    with trio.CancelScope() as watching:
        async with background_tasks(until_asked):
            try:
                await observe(session, name, show)
            except EtcdError as error:
                raise CommandFailed("elect: observer lost") from error


async def _campaign(
    session: Session, client: Client, name: bytes, proposal: bytes, interruption: Interruption
) -> None:
    try:
        async with client.leadership(name, proposal, ttl=DEFAULT_TTL) as term:
            await _show_key(session, client, term.key)
            await interruption.hold()
    except LeaseLost as lost:
        raise CommandFailed("elect: session expired") from lost


COMMANDS = [
    Command(
        ("lock",),
        "Acquires a named lock",
        lock,
        "<lockname> [exec-command arg1 arg2 ...]",
        "",
        {
            "ttl": Flag(
                10,
                "seconds after which a dead holder's lock expires; a command adds up to 5",
                kind="int",
                is_ttl=True,
            )
        },
    ),
    Command(
        ("elect",),
        "Observes and participates in leader election",
        elect,
        "<election-name> [proposal]",
        "",
        {"listen": Flag(False, "print each leader and its proposal, without campaigning", "l")},
    ),
]


# elect --listen

_Range = etcdserverpb.RangeRequest
type Show = Callable[[etcdserverpb.RangeResponse], None]


async def observe(session: Session, name: bytes, show: Show) -> None:
    """Show each leader, and each value that it proclaims; never returns.

    Raises:
        EtcdError: the election cannot be followed further.
    """
    shown = 0  # revision of the last leader or value that was shown

    def show_news(answer: etcdserverpb.RangeResponse) -> None:
        nonlocal shown
        if answer.kvs[0].mod_revision != shown:
            shown = answer.kvs[0].mod_revision
            show(answer)

    while True:
        found = await _oldest_candidate(session, name)
        # Changes compacted during a disconnection are lost; continue from the current state.
        with suppress(WatchCompacted):
            if found.kvs:
                leader = etcdserverpb.RangeResponse(header=found.header, kvs=found.kvs)
            else:
                leader = await _next_candidate(session, name, found.header.revision)
            show_news(leader)
            await _until_gone(session, leader, found, show_news)


async def _oldest_candidate(session: Session, name: bytes) -> etcdserverpb.RangeResponse:
    start, end = prefix_range(name + b"/")
    request = _Range(
        key=start,
        range_end=end,
        limit=1,
        sort_order=_Range.SortOrder.Value("ASCEND"),
        sort_target=_Range.SortTarget.Value("CREATE"),
    )
    return await session.call("/etcdserverpb.KV/Range", request, etcdserverpb.RangeResponse)


async def _next_candidate(
    session: Session, name: bytes, revision: int
) -> etcdserverpb.RangeResponse:
    client = await session.client()
    wanted = WatchRange(*prefix_range(name + b"/"), start_revision=revision)
    async with client._watch_responses(wanted) as responses:
        async for response in responses:
            for event in response.events:
                if not _is_delete(event):
                    leader = _answer(response, event)
                    leader.header.revision = event.kv.mod_revision
                    return leader
    raise AssertionError("unreachable")


async def _until_gone(
    session: Session,
    leader: etcdserverpb.RangeResponse,
    found: etcdserverpb.RangeResponse,
    show: Show,
) -> None:
    """Show the leader's values until its key is deleted; the count is `found`'s, as in etcdctl."""
    client = await session.client()
    wanted = WatchRange(leader.kvs[0].key, start_revision=leader.header.revision + 1)
    async with client._watch_responses(wanted) as responses:
        async for response in responses:
            for event in response.events:
                if _is_delete(event):
                    return
                answer = _answer(response, event)
                answer.count, answer.more = found.count, found.more
                show(answer)


def _is_delete(event: mvccpb.Event) -> bool:
    return event.type == mvccpb.Event.EventType.Value("DELETE")


def _answer(
    response: etcdserverpb.WatchResponse, event: mvccpb.Event
) -> etcdserverpb.RangeResponse:
    return etcdserverpb.RangeResponse(header=response.header, kvs=[event.kv])
