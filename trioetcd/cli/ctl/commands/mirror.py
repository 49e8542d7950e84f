"""make-mirror: copies this cluster's keys to another cluster, then every change.

A write whose connection breaks is retried.  That is safe, because no other program writes these
keys and they are written in order.
Source: etcd client/v3/mirror/syncer.go, etcdctl/ctlv3/command/make_mirror_command.go.
"""

from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import trio

from trioetcd.cli.ctl.batches import describe_key, may_pass_in_parts, run_parallel, send_batch
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.compacted_revision import Changed, changed_at
from trioetcd.cli.ctl.key_history import KeyHistory
from trioetcd.cli.ctl.member_http import unreachable_reason
from trioetcd.cli.ctl.session import Access, Session, error_text, secured_access, user_of
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.pflag import Flag, Parsed
from trioetcd.client import Client
from trioetcd.client.txn import Operation, delete, put
from trioetcd.client.values import KeyValue, prefix_range
from trioetcd.client.watch import Event
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.failures import classify
from trioetcd.wire.support.tasks import background_tasks

PARALLEL_PUTS = 16  # parallel puts of one page
RETRY_SECONDS = 0.5  # between two attempts to write


@dataclass(frozen=True)
class Plan:
    """The keys to mirror, and their names at the destination."""

    prefix: bytes
    destination_prefix: bytes
    revision: int = 0  # mirror changes from here on; 0 or 1: first all present keys
    max_operations: int = 128  # in one transaction; 0: all of a revision

    def renamed(self, key: bytes) -> bytes:
        return self.destination_prefix + key[len(self.prefix) :]

    def transactions(self, events: Sequence[Event]) -> Iterator[Sequence[Event]]:
        """The events of one revision, in groups of at most `max_operations`."""
        step = self.max_operations or len(events)
        for start in range(0, len(events), step):
            yield events[start : start + step]

    def operation(self, event: Event) -> Operation:
        key = self.renamed(event.key)
        return delete(key) if event.is_delete else put(key, event.value)


class Mirror:
    def __init__(self, source: Client, destination: Client, plan: Plan) -> None:
        self.total = 0  # keys written or deleted
        self._source = source
        self._destination = destination
        self._plan = plan

    async def run(self) -> None:
        """Mirror until an error.

        Raises:
            WatchCompacted: the source has compacted changes before they were mirrored.
            EtcdError, CommandFailed: the source or the destination has rejected a call.
        """
        plan = self._plan
        start = plan.revision if plan.revision > 1 else await self._copy() + 1
        async with self._source.watch(prefix=plan.prefix, start_revision=start) as revisions:
            async for revision in revisions:
                for events in plan.transactions(revision.events):
                    await send_batch(events, self._apply, _describe)

    async def _apply(self, events: Sequence[Event]) -> None:
        first = events[0]
        if len(events) == 1 and not first.is_delete:
            await self._put(first.kv)  # a transaction around it might exceed the limit
            return
        operations = [self._plan.operation(event) for event in events]
        await _retry_until_answered(partial(self._destination.txn, then=operations))
        self.total += len(events)

    async def _copy(self) -> int:
        """Copy the present keys, and return the revision at which they were read."""

        async def copy(kv: KeyValue) -> None:
            await send_batch([kv], lambda _: self._put(kv), _describe)

        revision = 0
        async for page in self._source._scan(*prefix_range(self._plan.prefix)):
            revision = revision or page.revision
            await run_parallel(PARALLEL_PUTS, page.items, copy)
        return revision

    async def _put(self, kv: KeyValue) -> None:
        key = self._plan.renamed(kv.key)
        await _retry_until_answered(partial(self._destination.put, key, kv.value))
        self.total += 1


def _describe(item: Event | KeyValue) -> str:
    return describe_key(item.key)


async def _retry_until_answered(write: Callable[[], Awaitable[object]]) -> None:
    """Repeat a call until a server has answered.

    Raises:
        EtcdError: the call exceeds a limit, so that a smaller one may succeed.
        CommandFailed: it was rejected for another reason; in etcdctl's words.
    """
    while True:
        try:
            await write()
            return
        except EtcdError as error:
            if may_pass_in_parts(error):
                raise
            if not classify(error).is_transient:
                raise CommandFailed(error_text(error)) from error
        await trio.sleep(RETRY_SECONDS)


# The command

REPORT_SECONDS = 30.0  # between two outputs of the total; etcdctl's value


async def make_mirror(invocation: Invocation) -> None:
    """Mirror until one of the clusters refuses a call."""
    destination = invocation.only_argument("make-mirror takes one destination argument")
    plan = plan_of(invocation.parsed)
    session, access = invocation.session, _access(invocation)
    destination = session.hide_password(destination)
    source = await session.client()
    copy = await session.client_at(access, destination)
    mirror = Mirror(source, copy, plan)

    async def report() -> None:
        while True:
            await trio.sleep(REPORT_SECONDS)
            session.console.print(f"{mirror.total}\n")

    async def complain() -> None:
        """Print which cluster cannot be reached, while calls are repeated."""
        await trio.sleep(session.parsed.seconds("dial-timeout"))
        while True:
            for endpoint in session.endpoints:
                if why := await unreachable_reason(session, endpoint):
                    session.console.complain(f"{endpoint}: {why}")
            if why := await unreachable_reason(session, destination, access):
                session.console.complain(f"destination {destination}: {why}")
            await trio.sleep(REPORT_SECONDS)

    async with background_tasks(report, complain, partial(_warn_of_lost_deletion, session, plan)):
        await mirror.run()


async def _warn_of_lost_deletion(session: Session, plan: Plan) -> None:
    """Warn if --rev is the compacted revision, and may have lost a deletion.

    This is no refusal, because a mirror may rightly begin at the revision of a restore that left
    no note of itself.
    """
    if plan.revision <= 1:
        return
    start, end = prefix_range(plan.prefix)
    with suppress(CommandFailed, EtcdError):  # the mirror reports a source that fails
        around = plan.revision - 1, plan.revision + 1
        if await KeyHistory(session, start).first_readable(*around) != plan.revision:
            return
        if await changed_at(session, start, end, plan.revision) in (
            Changed.NOTHING,
            Changed.UNKNOWN,
        ):
            session.console.complain(
                f"warning: a deletion at revision {plan.revision} may not be mirrored, because the "
                "history is compacted up to that revision; check the destination for keys that the "
                "source lacks"
            )


def plan_of(parsed: Parsed) -> Plan:
    """Raises CommandFailed."""
    prefix, destination = encoded(parsed.text("prefix")), encoded(parsed.text("dest-prefix"))
    if parsed.is_on("no-dest-prefix") and destination:
        raise Misused(
            "`--dest-prefix` and `--no-dest-prefix` cannot be set at the same time, choose one"
        )
    if not destination and not parsed.is_on("no-dest-prefix"):
        destination = prefix
    return Plan(prefix, destination, parsed.number("rev"), parsed.number("max-txn-ops"))


def _access(invocation: Invocation) -> Access:
    """Access to the destination; keepalive settings are the same for both clusters."""
    parsed = invocation.parsed
    user, password = user_of(
        parsed.text("dest-user"),
        parsed.text("dest-password"),
        lambda _: invocation.session.console.ask("Destination Password: "),
    )
    return secured_access(parsed, "dest-", user=user, password=password)


COMMANDS = [
    Command(
        ("make-mirror",),
        "Makes a mirror at the destination etcd cluster",
        make_mirror,
        "[options] <destination>",
        "Exits only when one of the clusters rejects a call, as when changes were\n"
        "compacted before they were mirrored.  Prints the number of keys written every 30 seconds.",
        {
            "prefix": Flag("", "Key-value prefix to mirror"),
            "rev": Flag(
                0, "First revision to mirror (0: begin with a copy of all keys)", kind="int"
            ),
            "max-txn-ops": Flag(
                128,
                "Maximum number of operations permitted in a transaction during syncing updates.",
            ),
            "dest-prefix": Flag(
                "",
                "destination prefix to mirror a prefix to a different prefix in the destination "
                "cluster",
            ),
            "no-dest-prefix": Flag(
                False, "mirror key-values to the root of the destination cluster"
            ),
            "dest-cert": Flag(
                "",
                "Identify secure client using this TLS certificate file for the destination "
                "cluster",
            ),
            "dest-key": Flag("", "Identify secure client using this TLS key file"),
            "dest-cacert": Flag(
                "", "Verify certificates of TLS enabled secure servers using this CA bundle"
            ),
            "dest-insecure-transport": Flag(
                True, "If false, use TLS for a destination without a scheme"
            ),
            "dest-user": Flag(
                "",
                "Destination username[:password] for authentication (prompt if password is not "
                "supplied)",
            ),
            "dest-password": Flag(
                "",
                "Destination password for authentication (leave the password out of --dest-user)",
            ),
        },
    )
]
