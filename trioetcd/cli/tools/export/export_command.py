"""export: writes the keys of a prefix, or their changes since a revision, as JSON lines."""

from collections.abc import (
    AsyncIterator,
)

from trioetcd.cli.console import ProgressBar
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.compacted_revision import Changed, changed_at
from trioetcd.cli.ctl.key_history import KeyHistory
from trioetcd.cli.ctl.replay import Replay
from trioetcd.cli.ctl.revisions import keys_at
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.pflag import Flag
from trioetcd.cli.tools.export.export_format import FileHeader, Item, tail
from trioetcd.cli.tools.export.import_notes import (
    is_note,
)
from trioetcd.client import Client, KeyValue
from trioetcd.client.values import prefix_range
from trioetcd.wire.errors import (
    Compacted,
)

SMALL_VALUE_BYTES = 2048  # a call of its own would cost much more than such a value
KEPT_BYTES = 8 << 20  # of larger values, after which `--since` reads them again


async def export(invocation: Invocation) -> None:
    """Export keys; all of them are read at one revision, however long that takes."""
    if len(invocation.arguments) > 1:
        raise Misused("export takes one argument at most, a prefix")
    prefix = encoded(invocation.arguments[0]) if invocation.arguments else b""
    since, revision = invocation.parsed.number("since"), invocation.parsed.number("rev")
    session, console = invocation.session, invocation.session.console
    console.logs_progress = False  # scripts read the next revision from standard error
    client = await session.client()
    # A refusal comes before any output.  Users may have permission for this prefix only.
    with session.limit():
        found = await client.range(
            *prefix_range(prefix), limit=1, revision=revision, keys_only=True
        )
    revision = revision or found.revision
    if since > revision:
        raise CommandFailed(f"--since {since} is later than revision {revision}")
    if since:
        items = _changes(session, prefix, since, revision)
    else:
        items = _keys(session, prefix, revision)
    total = 0 if since else found.count
    console.print(FileHeader(prefix, revision, since).line())
    count = 0
    with ProgressBar(console, total, on_stderr=True) as bar:
        async for item in items:
            console.print(item.line())
            count += 1
            bar.reach(count, max(total, count))
        bar.reach(count, count)  # the total included the notes of imports, which are not exported
    console.print(tail(count))
    keys = f"{count} key{'s' * (count != 1)}"
    console.complain(f"{keys} at revision {revision}; next: --since {revision}")


async def _keys(session: Session, prefix: bytes, revision: int) -> AsyncIterator[Item]:
    ttls = _TTLs(session, await session.client())
    async for kv in keys_at(session, *prefix_range(prefix), revision):
        if not is_note(kv.key):
            yield await _exported(kv, ttls)


async def _changes(
    session: Session, prefix: bytes, since: int, revision: int
) -> AsyncIterator[Item]:
    """The last change of each key after `since`, in the order of the changes.

    Only the end of the history shows which change is the last.  So small values are kept until
    then, and large ones are read again when it is their turn.
    """
    last: dict[bytes, Item | None] = {}  # None: the value is read again
    client, large_bytes = await session.client(), 0
    ttls = _TTLs(session, client)
    if since < revision:
        start, end = prefix_range(prefix)
        history, first = KeyHistory(session, start), since + 1
        replay = Replay(session, start, end, first, revision, needs_all_deletions=True)
        # If the store is compacted at `first`, a deletion at that revision may be lost, unless the
        # replay shows an event of it.
        may_lack_deletion = await history.first_readable(since, first) == first
        try:
            async for event in replay.events():
                if event.revision == first:
                    may_lack_deletion = False
                if is_note(event.key):
                    continue
                last.pop(event.key, None)
                is_large = len(event.value) > SMALL_VALUE_BYTES
                large_bytes += len(event.value) * is_large
                if event.is_delete:
                    last[event.key] = Item(event.key, None, event.revision)
                elif is_large and large_bytes > KEPT_BYTES:
                    last[event.key] = None
                else:
                    last[event.key] = await _exported(event.kv, ttls)
        except Compacted as error:
            compacted = await history.first_readable(since, revision)
            raise CommandFailed(
                f"cannot export the changes after revision {since}, because the history is "
                f"compacted up to revision {compacted}; run a full export, without --since"
            ) from error
        if may_lack_deletion:
            await _require_change_elsewhere(session, start, end, first)
    for key, item in last.items():
        if item is None:
            with session.limit():
                [kv] = await client.range(key, b"", revision=revision)
            item = await _exported(kv, ttls)
        yield item


async def _require_change_elsewhere(
    session: Session, start: bytes, end: bytes, compacted: int
) -> None:
    """Raise CommandFailed unless the compacted revision has changed only keys of other ranges."""
    if await changed_at(session, start, end, compacted) is not Changed.OUTSIDE:
        raise CommandFailed(
            f"cannot export the changes after revision {compacted - 1}, because the history is "
            f"compacted up to revision {compacted}, and a deletion at that revision may be "
            "missing; run a full export, without --since"
        )


class _TTLs:
    """The remaining seconds of leases; each lease is asked for once."""

    def __init__(self, session: Session, client: Client) -> None:
        self._session = session
        self._client = client
        self._known: dict[int, int] = {}

    async def of(self, lease_id: int) -> int:
        if lease_id not in self._known:
            with self._session.limit():
                found = await self._client.time_to_live(lease_id)
            self._known[lease_id] = max(found.remaining, 1)
        return self._known[lease_id]


async def _exported(kv: KeyValue, ttls: _TTLs) -> Item:
    ttl = await ttls.of(kv.lease_id) if kv.lease_id else 0
    return Item(kv.key, kv.value, kv.mod_revision, kv.create_revision, kv.version, kv.lease_id, ttl)


COMMANDS = [
    Command(
        ("export",),
        "Exports keys as lines of JSON, all read at the same revision",
        export,
        "[prefix]",
        flags={
            "rev": Flag(0, "revision to export (0: the current revision)"),
            "since": Flag(0, "export only what changed after this revision"),
        },
    ),
]
