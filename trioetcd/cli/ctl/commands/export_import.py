"""export, import: write keys to a file of JSON lines, and read them back.

The revision of an imported file is noted at the target, under `MARK`.  So files are imported in
order, an older file does not undo a newer one, and an interrupted import can be repeated from the
beginning.  Keys that no import wrote belong to other programs: they are overwritten only if a flag
says so.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import AsyncExitStack, suppress
from io import BytesIO

from trioetcd.cli.console import Console, ProgressBar
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.export_format import FileHeader, InvalidLine, Item, read, tail
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.output.answer import Answer
from trioetcd.cli.ctl.session import Session, run_parallel
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.pflag import Flag
from trioetcd.cli.text_lines import TextLines
from trioetcd.client import Client, KeyValue, Listing, WatchCompacted, delete, get, put
from trioetcd.client.values import prefix_range, to_bytes
from trioetcd.wire.errors import LeaseExists, PermissionDenied
from trioetcd.wire.net.network import reason

# export


async def export(invocation: Invocation) -> None:
    """Export keys; all of them are read at one revision, however long that takes."""
    if len(invocation.arguments) > 1:
        raise Misused("export takes one argument at most, a prefix")
    prefix = encoded(invocation.arguments[0]) if invocation.arguments else b""
    since, revision = invocation.parsed.number("since"), invocation.parsed.number("rev")
    session, console = invocation.session, invocation.session.console
    client = await session.client()
    # A refusal comes before any output.  Users may have permission for this prefix only.
    with session.limit():
        found = await client.range(*prefix_range(prefix), limit=1, revision=revision)
    revision = revision or found.revision
    if since > revision:
        raise CommandFailed(f"--since {since} is later than revision {revision}")
    if since:
        items = _changes(session, prefix, since, revision)
    else:
        items = _keys(session, prefix, revision)
    with session.limit():
        total = 0 if since else await client.count(prefix)
    console.print(FileHeader(prefix, revision, since).line())
    count = 0
    with ProgressBar(console, total, beside_output=True) as bar:
        async for item in items:
            console.print(item.line())
            count += 1
            bar.reach(count, max(total, count))
        bar.reach(count, count)  # the total included the notes of imports, which are not exported
    console.print(tail(count))
    keys = f"{count} key{'s' * (count != 1)}"
    console.complain(f"{keys} at revision {revision}; next: --since {revision}")


async def _keys(session: Session, prefix: bytes, revision: int) -> AsyncIterator[Item]:
    client = await session.client()
    left = _TTLs(session, client)
    async for page in session.each(client.pages(prefix, revision=revision)):
        for kv in page.items:
            if not kv.key.startswith(MARK):
                yield await _exported(kv, left)


async def _changes(
    session: Session, prefix: bytes, since: int, revision: int
) -> AsyncIterator[Item]:
    """The last change of each key after `since`, in the order of the changes.

    All keys are watched: every revision changes some key, so the watch shows when the
    end is reached.
    """
    client = await session.client()
    last: dict[bytes, Item] = {}
    left = _TTLs(session, client)
    if since < revision:
        try:
            async with AsyncExitStack() as stack:
                watch = client.watch(prefix="", start_revision=since + 1)
                with session.limit():
                    batches = await stack.enter_async_context(watch)
                seen = since
                while seen < revision:
                    with session.limit():
                        batch = await anext(batches)
                    seen = batch.revision
                    for event in batch.events:
                        if not event.key.startswith(prefix) or event.key.startswith(MARK):
                            continue
                        if event.revision > revision:
                            break
                        last.pop(event.key, None)
                        last[event.key] = (
                            Item(event.key, None, event.revision)
                            if event.is_delete
                            else await _exported(event.kv, left)
                        )
        except WatchCompacted as error:
            raise CommandFailed(
                f"what changed after revision {since} is compacted, up to "
                f"{error.compact_revision}: export everything again"
            ) from error
    for item in last.values():
        yield item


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


async def _exported(kv: KeyValue, left: _TTLs) -> Item:
    ttl = await left.of(kv.lease_id) if kv.lease_id else 0
    return Item(kv.key, kv.value, kv.mod_revision, kv.create_revision, kv.version, kv.lease_id, ttl)


_EXPORT = [
    Command(
        ("export",),
        "Writes keys as lines of JSON, all of one revision",
        export,
        "[prefix]",
        flags={
            "rev": Flag(0, "the revision (0: the present one)"),
            "since": Flag(0, "only what changed after this revision"),
        },
    ),
]


# import

MARK = b"\0trioetcd/import/"  # followed by the prefix; the value is the revision, in decimal
UNFINISHED = 0  # noted while a file is imported, in place of its revision
PARALLEL_TRANSACTIONS = 8  # parallel transactions; a file has each key once, so their order is free
TXN_ITEMS, TXN_BYTES = 100, 512 * 1024  # limits of a transaction; servers accept 128 and 1.5 MiB
Tally = Counter[str]  # numbers of keys, by what was done with them


async def import_file(invocation: Invocation) -> None:
    """Import a file; it is read twice, so that nothing is written if any line is wrong."""
    path = invocation.only_argument("import needs one argument, a file")
    lines = _Lines(path, invocation.session.console)
    head, count = _checked(path, lines)
    if head.since and invocation.parsed.is_on("prune"):
        raise Misused("--prune needs a file of all keys; this one has changes")
    session = invocation.session
    client = await session.client()
    with session.limit():
        here = await _revision_here(client, head.prefix)
    is_forced, is_dry = invocation.parsed.is_on("force"), invocation.parsed.is_on("dry-run")
    if not is_forced:
        _check_order(path, head, here)

    async def take(*, is_dry: bool) -> Tally:
        with ProgressBar(session.console, count) as bar:
            return await _take(session, _items(lines), bar, is_dry=is_dry)

    if here is None and not is_forced and not is_dry and await _count(session, head.prefix):
        _check_owner(await take(is_dry=True), count)
    if not is_dry and not head.since:
        await _note(session, head.prefix, UNFINISHED)
    tally = await take(is_dry=is_dry)
    if not is_dry:
        if invocation.parsed.is_on("prune"):
            tally["deleted"] = await _prune(session, head.prefix, lines)
        await _note(session, head.prefix, head.revision)
    if not head.since:
        known = tally["same"] + tally["changed"] + (0 if is_dry else tally["new"])
        tally["others"] = max(await _count(session, head.prefix) - known, 0)
    _show(invocation, path, head, count, tally)


def _checked(path: str, lines: _Lines) -> tuple[FileHeader, int]:
    """The head of the file and its number of keys.  Raises CommandFailed."""
    try:
        found = read(iter(lines))
        head = next(found)
        assert isinstance(head, FileHeader)
        return head, sum(1 for _ in found)
    except InvalidLine as error:
        raise CommandFailed(f"{path}: {error}") from error


async def _revision_here(client: Client, prefix: bytes) -> int | None:
    """The revision of the last import; None if there was none, or reading it is forbidden."""
    mark = None
    with suppress(PermissionDenied):
        mark = await client.get(MARK + prefix)
    if mark is None:
        return None
    return int(mark.value) if mark.value.isdigit() else UNFINISHED


async def _note(session: Session, prefix: bytes, revision: int) -> None:
    """Note a revision.

    A user who may write the prefix only can import files of all keys, but no later changes.
    """
    client = await session.client()
    with suppress(PermissionDenied), session.limit():
        await client.put(MARK + prefix, str(revision))


def _check_order(path: str, head: FileHeader, here: int | None) -> None:
    """Raises CommandFailed if an earlier file is missing, or a later one was imported."""
    if head.since and (here or UNFINISHED) < head.since:
        raise CommandFailed(
            f"{path} has what changed after revision {head.since}, and here is revision "
            f"{here or UNFINISHED}: import the files in their order (--force takes it all the same)"
        )
    if here is not None and here > head.revision:
        raise CommandFailed(
            f"{path} shows revision {head.revision}, and here is revision {here}, which is later: "
            "--force goes back"
        )


def _check_owner(tally: Tally, count: int) -> None:
    """Raises CommandFailed if keys that no import wrote would be changed."""
    if tally["changed"]:
        raise CommandFailed(
            f"here with other values, and not by an import: {tally['changed']} of {count} keys "
            "(--force overwrites them)"
        )


# Writing


async def _take(
    session: Session, items: Iterable[Item], bar: ProgressBar, *, is_dry: bool = False
) -> Tally:
    """Write keys; those that have the same value and lease already are left alone."""
    client = await session.client()
    tally = Tally()

    async def take(batch: list[Item]) -> None:
        with session.limit():
            due = await _due(client, batch, tally)
        if due and not is_dry:
            with session.limit():
                await _write(client, due)
        for _ in batch:
            bar.advance()

    await run_parallel(PARALLEL_TRANSACTIONS, _batches(items), take)
    return tally


def _batches(items: Iterable[Item]) -> Iterator[list[Item]]:
    batch: list[Item] = []
    size = 0
    for item in items:
        batch.append(item)
        size += len(item.key) + len(item.value or b"")
        if len(batch) >= TXN_ITEMS or size >= TXN_BYTES:
            yield batch
            batch, size = [], 0
    if batch:
        yield batch


async def _due(client: Client, batch: list[Item], tally: Tally) -> list[Item]:
    """The keys whose present value or lease differs."""
    present = await client.txn(then=[get(item.key) for item in batch])
    due = []
    for item, found in zip(batch, present.results, strict=True):
        assert isinstance(found, Listing)
        kv = found.items[0] if found.items else None
        if item.value is None:
            what = "same" if kv is None else "deleted"
        elif kv is None:
            what = "new"
        else:
            is_same = kv.value == item.value and kv.lease_id == item.lease_id
            what = "same" if is_same else "changed"
        tally[what] += 1
        if what != "same":
            due.append(item)
    return due


async def _write(client: Client, due: list[Item]) -> None:
    for item in due:
        if item.lease_id:
            with suppress(LeaseExists):
                await client.grant_lease(item.ttl, item.lease_id)
    await client.txn(
        then=[
            delete(item.key)
            if item.value is None
            else put(item.key, to_bytes(item.value), lease_id=item.lease_id)
            for item in due
        ]
    )


# Keys that are not in the file


async def _prune(session: Session, prefix: bytes, lines: _Lines) -> int:
    """Delete keys that are not in the file, and return their number."""
    kept = {item.key for item in _items(lines)}
    client = await session.client()
    count = 0
    async for page in session.each(client.pages(prefix)):
        keys = [kv.key for kv in page.items if kv.key not in kept and not kv.key.startswith(MARK)]
        for first in range(0, len(keys), TXN_ITEMS):
            with session.limit():
                await client.txn(then=[delete(key) for key in keys[first : first + TXN_ITEMS]])
        count += len(keys)
    return count


async def _count(session: Session, prefix: bytes) -> int:
    """The number of keys, without the notes of imports."""
    client = await session.client()
    with session.limit():
        marks = await client.count(MARK) if MARK.startswith(prefix) else 0
        return await client.count(prefix) - marks


# What was done


def _show(invocation: Invocation, path: str, head: FileHeader, count: int, tally: Tally) -> None:
    keys = f"{count} key{'s' * (count != 1)}"
    begin = f"{path} is whole: {keys}" if invocation.parsed.is_on("dry-run") else f"{keys} imported"
    changes = [f"{tally[what]} {what}" for what in ("new", "changed", "deleted") if tally[what]]
    text = f"{begin}, of revision {head.revision}: {', '.join(changes) or 'nothing is new'}\n"
    if tally["others"]:
        text += f"keys here that are not in it: {tally['others']} (--prune deletes them)\n"
    numbers = {what: tally[what] for what in ("new", "changed", "deleted", "same", "others")}
    found = {"keys": count, "revision": head.revision, **numbers}
    invocation.session.show(
        Answer(None, text, has_fields=False, json=lambda: found, is_message=False)
    )


# The file


class _Lines:
    """The lines of a file, which is read again, or of standard input, which is kept in memory."""

    def __init__(self, path: str, console: Console) -> None:
        self._path = path
        self._kept = list(TextLines(BytesIO(console.read()))) if path == "-" else None

    def __iter__(self) -> Iterator[bytes]:
        """Raises CommandFailed."""
        if self._kept is not None:
            yield from self._kept
            return
        try:
            with open(self._path, "rb") as file:
                yield from TextLines(file)
        except OSError as error:
            raise CommandFailed(f"open {self._path}: {reason(error)}") from error


def _items(lines: _Lines) -> Iterator[Item]:
    return (one for one in read(iter(lines)) if isinstance(one, Item))


COMMANDS = [
    *_EXPORT,
    Command(
        ("import",),
        "Reads what export has written",
        import_file,
        "<file or ->",
        flags={
            "dry-run": Flag(False, "only look whether the file is whole, and what would change"),
            "force": Flag(False, "overwrite keys that were not imported; take files in any order"),
            "prune": Flag(False, "delete the keys with the file's prefix that are not in it"),
        },
    ),
]
