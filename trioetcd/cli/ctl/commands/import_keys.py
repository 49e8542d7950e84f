"""import: writes the keys of a file that `export` made.

The revision of an imported file is noted at the target, under `MARK`.  So files are imported in
order, an older file does not undo a newer one, and an interrupted import can be repeated from the
beginning.  Keys that no import wrote belong to other programs: they are overwritten only if a flag
says so.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import suppress
from io import BytesIO

from trioetcd.cli.console import Console
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.json_lines import FileHeader, InvalidLine, Item, read
from trioetcd.cli.ctl.output.answer import Answer
from trioetcd.cli.ctl.parallel import run_parallel
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.pflag import Flag
from trioetcd.cli.progress_bar import ProgressBar
from trioetcd.cli.text_lines import TextLines
from trioetcd.client import Client, Listing, delete, get, put
from trioetcd.client.values import to_bytes
from trioetcd.wire.errors import LeaseExists, PermissionDenied
from trioetcd.wire.net.network import reason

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
