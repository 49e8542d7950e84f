"""export, import: write keys to a file of JSON lines, and read them back.

The revision of an imported file is noted at the target, under `IMPORTED`.  So files are imported in
order, an older file does not undo a newer one, and an interrupted import can be repeated from the
beginning.  Keys that no import wrote belong to other programs: they are overwritten or deleted only
if a flag says so.  `ImportRecord` tells them apart.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import AsyncIterator, Iterable, Iterator, Mapping, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from functools import partial
from tempfile import SpooledTemporaryFile
from typing import IO

from trioetcd.cli.console import Console, ProgressBar
from trioetcd.cli.ctl.batches import batches, describe_key, exceeds_limit, run_parallel, send_batch
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.export_format import FileHeader, InvalidLine, Item, read, tail
from trioetcd.cli.ctl.commands.import_record import ImportRecord
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.ctl.revisions import keys_at
from trioetcd.cli.ctl.session import Session, error_text
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.pflag import Flag
from trioetcd.cli.text_lines import TextLines
from trioetcd.client import Client, KeyValue, WatchCompacted
from trioetcd.client.values import prefix_range
from trioetcd.wire.errors import (
    DuplicateKey,
    EtcdError,
    LeaseExists,
    LeaseTTLTooLarge,
    PermissionDenied,
)
from trioetcd.wire.net.network import reason
from trioetcd.wire.pb import etcdserverpb, mvccpb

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
    client = await session.client()
    left = _TTLs(session, client)
    async for page in session.each(client.pages(prefix, revision=revision)):
        for kv in page.items:
            if not kv.key.startswith(IMPORTED):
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
                        if not event.key.startswith(prefix) or event.key.startswith(IMPORTED):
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
                f"cannot export the changes after revision {since}, because the history is "
                f"compacted up to revision {error.compact_revision}; run a full export, without "
                "--since"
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
        "Exports keys as lines of JSON, all read at the same revision",
        export,
        "[prefix]",
        flags={
            "rev": Flag(0, "revision to export (0: the current revision)"),
            "since": Flag(0, "export only what changed after this revision"),
        },
    ),
]


# import

IMPORTED = b"\0trioetcd/import/"  # followed by the prefix; the value is the revision, in decimal
RECORD = IMPORTED + b"\0written/"  # followed by the prefix; the value is an `ImportRecord`
UNFINISHED = 0  # noted while a file is imported, in place of its revision
PARALLEL_TRANSACTIONS = 8  # a file has each key once, so their order is free
ALWAYS_FITS_BYTES = 1024  # no server's limit is lower, so files of smaller keys need no trial
SPOOL_BYTES = 16 << 20  # of standard input stay in memory; more goes to a temporary file
_KV = "/etcdserverpb.KV"
# Errors for which a batch is split, to find the key that causes them.
_ABOUT_ONE_KEY = (PermissionDenied, DuplicateKey, LeaseTTLTooLarge)
Tally = Counter[str]  # numbers of keys, by what was done with them


async def import_file(invocation: Invocation) -> None:
    """Import a file; it is validated first, so that nothing is written if any line is wrong."""
    path = invocation.only_argument("import needs one argument, a file")
    with closing(_Lines(path, invocation.session.console)) as lines:
        await _import(invocation, path, lines)


async def _import(invocation: Invocation, path: str, lines: _Lines) -> None:
    head, count, largest = _validate(path, lines)
    if head.since and invocation.parsed.is_on("prune"):
        raise Misused("--prune needs a full export, but this file was exported with --since")
    session = invocation.session
    client = await session.client()
    with session.limit():
        here = await _revision_here(client, head.prefix)
        record = await _read_record(client, head.prefix)
    is_forced, is_dry = invocation.parsed.is_on("force"), invocation.parsed.is_on("dry-run")
    if not is_forced:
        _check_order(path, head, here)
    if largest is not None:
        await _check_size(session, largest)

    async def write_all(*, is_dry: bool) -> _Writer:
        writer = _Writer(session, record, is_dry=is_dry, is_forced=is_forced)
        with ProgressBar(session.console, count) as bar:
            await writer.write_all(_items(lines), bar)
        return writer

    if is_dry:
        writer = await write_all(is_dry=True)
        if not is_forced and (conflict := writer.conflict(count)):
            session.console.complain(f"warning: the import would be refused: {conflict}")
        tally = writer.tally
    else:
        needs_check = not is_forced and await _count(session, head.prefix)
        if needs_check and (conflict := (await write_all(is_dry=True)).conflict(count)):
            raise CommandFailed(conflict)
        async with _recording(session, record):
            if not head.since:
                await _note(session, head.prefix, UNFINISHED)
            tally = (await write_all(is_dry=False)).tally
        if invocation.parsed.is_on("prune"):
            tally["deleted"] = await _prune(session, head.prefix, lines)
        await _note(session, head.prefix, head.revision)
    if not head.since:
        known = tally["same"] + tally["changed"] + (0 if is_dry else tally["new"])
        tally["others"] = max(await _count(session, head.prefix) - known, 0)
    _show(invocation, path, head, count, tally)


def _validate(path: str, lines: _Lines) -> tuple[FileHeader, int, Item | None]:
    """The file's header, its number of keys and its largest item.  Raises CommandFailed."""
    count, largest = 0, None
    try:
        found = read(iter(lines))
        head = next(found)
        assert isinstance(head, FileHeader)
        for item in found:
            assert isinstance(item, Item)
            count += 1
            if largest is None or _size(item) > _size(largest):
                largest = item
    except InvalidLine as error:
        raise CommandFailed(f"{path}: {error}") from error
    return head, count, largest


async def _check_size(session: Session, item: Item) -> None:
    """Raise CommandFailed if the server's size limit excludes an item; change no key.

    Servers apply the limit to writes only.  So the trial is a transaction of the item's size that
    would delete a key, under a condition that never holds.
    """
    size = _request([item]).ByteSize()
    if size < ALWAYS_FITS_BYTES:
        return
    compare = etcdserverpb.Compare
    trial = etcdserverpb.TxnRequest(
        compare=[
            compare(key=IMPORTED, target=compare.VERSION, result=compare.LESS, version=0),
            compare(key=IMPORTED, target=compare.VALUE, value=bytes(size)),
        ],
        success=[_operation(Item(IMPORTED, None, 0))],
    )
    trial.compare[1].value = bytes(2 * size - trial.ByteSize())
    try:
        await session.call(f"{_KV}/Txn", trial, etcdserverpb.TxnResponse)
    except PermissionDenied:  # for IMPORTED; the size is validated first
        pass
    except EtcdError as error:
        if not exceeds_limit(error):
            raise
        raise CommandFailed(
            f"{_describe(item)} needs a request of {size} bytes: {error_text(error)}; "
            "raise --max-request-bytes"
        ) from error


async def _revision_here(client: Client, prefix: bytes) -> int | None:
    """The revision of the last import; None if there was none, or reading it is forbidden."""
    imported = None
    with suppress(PermissionDenied):
        imported = await client.get(IMPORTED + prefix)
    if imported is None:
        return None
    return int(imported.value) if imported.value.isdigit() else UNFINISHED


async def _note(session: Session, prefix: bytes, revision: int) -> None:
    """Note a revision.

    A user who may write the prefix only can import files of all keys, but no later changes.
    """
    client = await session.client()
    with suppress(PermissionDenied), session.limit():
        await client.put(IMPORTED + prefix, str(revision))


def _check_order(path: str, head: FileHeader, here: int | None) -> None:
    """Raises CommandFailed if an earlier file is missing, or a later one was imported."""
    if head.since and (here or UNFINISHED) < head.since:
        raise CommandFailed(
            f"{path} has the changes after revision {head.since}, but the last imported revision "
            f"is {here or UNFINISHED}: import the files in order (--force imports this file anyway)"
        )
    if here is not None and here > head.revision:
        raise CommandFailed(
            f"{path} was exported at revision {head.revision}, but the later revision {here} has "
            "already been imported (--force imports the older file anyway)"
        )


# Which keys were imported


async def _read_record(client: Client, prefix: bytes) -> ImportRecord:
    """The record of a prefix; it is empty if there is none, or reading it is forbidden."""
    with suppress(PermissionDenied):
        if found := await client.get(RECORD + prefix):
            return ImportRecord.decode(prefix, found.value)
        if imported := await client.get(
            IMPORTED + prefix
        ):  # releases before 0.8 have written only this
            return ImportRecord(prefix, [(1, imported.mod_revision)])
    return ImportRecord(prefix)


@asynccontextmanager
async def _recording(session: Session, record: ImportRecord) -> AsyncIterator[None]:
    """Save the record before and after the writes, and also if they fail halfway."""
    client = await session.client()

    async def save() -> bool:
        with suppress(PermissionDenied), session.limit():
            await client.put(RECORD + record.prefix, record.encode())
            return True
        return False

    may_save = await save()  # without a record, IMPORTED would look like an earlier release's
    try:
        yield
        if may_save and record.needs_review:
            record.review(await _unrecorded(session, record))
    except (CommandFailed, EtcdError):
        with suppress(CommandFailed, EtcdError):  # the first error is the one to report
            await save()
        raise
    await save()


async def _unrecorded(session: Session, record: ImportRecord) -> Counter[int]:
    """The numbers of keys under the prefix that the record lacks, by their last revision."""
    found = Counter[int]()
    async for kv in keys_at(session, *prefix_range(record.prefix), 0):
        if not (kv.key.startswith(IMPORTED) or record.has(kv.key, kv.mod_revision)):
            found[kv.mod_revision] += 1
    return found


# Writing


@dataclass
class _Writer:
    """One pass over a file.  Keys that have the same value and lease already are left alone."""

    session: Session
    record: ImportRecord
    is_dry: bool
    is_forced: bool
    tally: Tally = field(default_factory=Tally)
    first_foreign: Item | None = None

    def conflict(self, count: int) -> str:
        """Why the import needs --force: it would change or delete keys that no import wrote."""
        if self.first_foreign is None:
            return ""
        return (
            f"{self.tally['foreign']} of {count} keys already exist with different values that "
            "were not imported (--force overwrites them), such as "
            + describe_key(self.first_foreign.key)
        )

    async def write_all(self, items: Iterable[Item], bar: ProgressBar) -> None:
        async def write_batch(batch: list[Item]) -> None:
            due: dict[Item, int] = {}
            await send_batch(batch, partial(self._compare, due), _describe, _ABOUT_ONE_KEY)
            if due and not self.is_dry:
                await send_batch(list(due), partial(self._write, due), _describe, _ABOUT_ONE_KEY)
            for _ in batch:
                bar.advance()

        await run_parallel(PARALLEL_TRANSACTIONS, batches(items, _size), write_batch)

    async def _compare(self, due: dict[Item, int], items: Sequence[Item]) -> None:
        """Add the items that differ to `due`, with the revision of the key's present value."""
        request = etcdserverpb.TxnRequest()
        for item in items:
            request.success.add().request_range.key = item.key
        present = await self.session.call(f"{_KV}/Txn", request, etcdserverpb.TxnResponse)
        for item, found in zip(items, present.responses, strict=True):
            kv = next(iter(found.response_range.kvs), None)
            what, revision = _change(item, kv), kv.mod_revision if kv else 0
            is_foreign = kv is not None and not self.record.has(item.key, revision)
            self.tally[what] += 1
            if what != "same":
                due[item] = revision
                if is_foreign:
                    self.tally["foreign"] += 1
                    self.first_foreign = self.first_foreign or item
                if is_foreign and not (self.is_dry or self.is_forced):
                    raise _written_by_another([item])
            elif is_foreign and not self.is_dry and item.key.startswith(self.record.prefix):
                self.record.note_equal(revision)

    async def _write(self, seen: dict[Item, int], items: Sequence[Item]) -> None:
        unchanged = {} if self.is_forced else {item.key: seen[item] for item in items}
        try:
            revision = await _write(self.session, items, unchanged)
        except EtcdError as error:
            if len(items) > 1 or not (unchanged and exceeds_limit(error)):
                raise
            revision = await _write(self.session, items)  # the value leaves no space to compare
        if any(item.value is not None for item in items):  # else the revision may be another's
            self.record.note_write(revision)


def _change(item: Item, kv: mvccpb.KeyValue | None) -> str:
    if item.value is None:
        return "same" if kv is None else "deleted"
    if kv is None:
        return "new"
    return "same" if (kv.value, kv.lease) == (item.value, item.lease_id) else "changed"


def _written_by_another(items: Sequence[Item]) -> CommandFailed:
    others = f", or one of the next {len(items) - 1}," if len(items) > 1 else ""
    return CommandFailed(
        f"{_describe(items[0])}{others} was written by another client, so the import has stopped "
        "there (--force overwrites such keys)"
    )


def _size(item: Item) -> int:
    return len(item.key) + len(item.value or b"")


def _describe(item: Item) -> str:
    key = describe_key(item.key)
    return f"line {item.line_number}, {key}" if item.line_number else key


async def _write(
    session: Session, items: Sequence[Item], unchanged: Mapping[bytes, int] | None = None
) -> int:
    """Write the items, provided that the `unchanged` keys still have those revisions.

    Returns the revision of the write.  Raises CommandFailed or EtcdError.
    """
    client = await session.client()
    for lease_id, ttl in {item.lease_id: item.ttl for item in items if item.lease_id}.items():
        with suppress(LeaseExists), session.limit():
            await client.grant_lease(ttl, lease_id)
    request = _request(items)
    if isinstance(request, etcdserverpb.PutRequest):
        if not unchanged:
            put = await session.call(f"{_KV}/Put", request, etcdserverpb.PutResponse, is_write=True)
            return put.header.revision
        request = etcdserverpb.TxnRequest(success=[_operation(items[0])])
    for key, revision in (unchanged or {}).items():
        request.compare.add(key=key, target=etcdserverpb.Compare.MOD, mod_revision=revision)
    done = await session.call(f"{_KV}/Txn", request, etcdserverpb.TxnResponse, is_write=True)
    if not done.succeeded:
        raise _written_by_another(items)
    return done.header.revision


def _request(items: Sequence[Item]) -> etcdserverpb.PutRequest | etcdserverpb.TxnRequest:
    """One request for the items.  A lone put stays a put, so any exported value fits again."""
    operations = [_operation(item) for item in items]
    if len(items) == 1 and items[0].value is not None:
        return operations[0].request_put
    return etcdserverpb.TxnRequest(success=operations)


def _operation(item: Item) -> etcdserverpb.RequestOp:
    if item.value is None:
        deletion = etcdserverpb.DeleteRangeRequest(key=item.key)
        return etcdserverpb.RequestOp(request_delete_range=deletion)
    put = etcdserverpb.PutRequest(key=item.key, value=item.value, lease=item.lease_id)
    return etcdserverpb.RequestOp(request_put=put)


# Keys that are not in the file


async def _prune(session: Session, prefix: bytes, lines: _Lines) -> int:
    """Delete keys that are not in the file, and return their number."""
    kept = {item.key for item in _items(lines)}
    client = await session.client()
    count = 0
    async for page in session.each(client.pages(prefix)):
        keys = [
            kv.key for kv in page.items if kv.key not in kept and not kv.key.startswith(IMPORTED)
        ]
        for batch in batches((Item(key, None, 0) for key in keys), _size):
            await send_batch(batch, partial(_write, session), _describe, _ABOUT_ONE_KEY)
        count += len(keys)
    return count


async def _count(session: Session, prefix: bytes) -> int:
    """The number of keys, without the notes of imports."""
    client = await session.client()
    with session.limit():
        own_keys = await client.count(IMPORTED) if IMPORTED.startswith(prefix) else 0
        return await client.count(prefix) - own_keys


# The summary


def _show(invocation: Invocation, path: str, head: FileHeader, count: int, tally: Tally) -> None:
    keys = f"{count} key{'s' * (count != 1)}"
    begin = f"{path} is whole: {keys}" if invocation.parsed.is_on("dry-run") else f"{keys} imported"
    changes = [f"{tally[what]} {what}" for what in ("new", "changed", "deleted") if tally[what]]
    text = f"{begin}, of revision {head.revision}: {', '.join(changes) or 'nothing is new'}\n"
    if tally["others"]:
        text += (
            f"keys in the cluster that are not in the file: {tally['others']} (--prune deletes "
            "them)\n"
        )
    numbers = {what: tally[what] for what in ("new", "changed", "deleted", "same", "others")}
    found = {"keys": count, "revision": head.revision, **numbers}
    invocation.session.show(own_answer(text, lambda: found))


# The file


class _Lines:
    """The lines of a file, as often as they are needed; those of a pipe are kept meanwhile."""

    def __init__(self, path: str, console: Console) -> None:
        self._path = path
        self._console = console
        self._kept: IO[bytes] | None = None

    def __iter__(self) -> Iterator[bytes]:
        """Raises CommandFailed."""
        try:
            if self._kept is not None:
                self._kept.seek(0)
                yield from self._kept
            elif self._path == "-":
                self._console.text.read_ahead()
                yield from self._keep(self._console.text)
            else:
                with open(self._path, "rb") as file:
                    yield from TextLines(file) if file.seekable() else self._keep(TextLines(file))
        except OSError as error:
            raise CommandFailed(f"open {self._path}: {reason(error)}") from error

    def _keep(self, lines: TextLines) -> Iterator[bytes]:
        self._kept = SpooledTemporaryFile(SPOOL_BYTES)  # noqa: SIM115 (see `close`)
        for line in lines:
            self._kept.write(line)
            yield line

    def close(self) -> None:
        if self._kept is not None:
            self._kept.close()


def _items(lines: _Lines) -> Iterator[Item]:
    return (one for one in read(iter(lines)) if isinstance(one, Item))


COMMANDS = [
    *_EXPORT,
    Command(
        ("import",),
        "Imports the keys of a file that export has written",
        import_file,
        "<file or ->",
        flags={
            "dry-run": Flag(False, "only validate the file, and report what would change"),
            "force": Flag(
                False, "overwrite keys that were not imported; accept files in any order"
            ),
            "prune": Flag(False, "delete the keys with the file's prefix that are not in it"),
        },
    ),
]
