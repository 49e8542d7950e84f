"""export, import: write keys to a file of JSON lines, and read them back.

The revision of an imported file is noted at the target (`ImportNotes`).  So files are imported in
order, an older file does not undo a newer one, and an interrupted import can be repeated from the
beginning.  Keys that no import wrote belong to other programs: they are overwritten or deleted only
if a flag says so.  `ImportRecord` tells them apart.
"""

from collections import Counter
from collections.abc import (
    AsyncIterator,
    Awaitable,
    Callable,
    Iterable,
    Iterator,
    Mapping,
    Sequence,
)
from contextlib import asynccontextmanager, closing, suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial
from tempfile import SpooledTemporaryFile
from typing import IO

from trioetcd.cli.console import Console, ProgressBar
from trioetcd.cli.ctl.batches import batches, describe_key, exceeds_limit, run_parallel, send_batch
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.keys import encoded
from trioetcd.cli.ctl.compacted_revision import Changed, changed_at
from trioetcd.cli.ctl.key_history import KeyHistory
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.ctl.replay import Replay
from trioetcd.cli.ctl.revisions import keys_at
from trioetcd.cli.ctl.session import Session, error_text
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.pflag import Flag
from trioetcd.cli.progress import Progress
from trioetcd.cli.text_lines import TextLines
from trioetcd.cli.tools.export.export_format import FileHeader, InvalidLine, Item, read, tail
from trioetcd.cli.tools.export.import_notes import (
    IMPORTED,
    NOTES,
    OLD_NOTES,
    UNFINISHED,
    ImportNotes,
    is_note,
    read_notes,
)
from trioetcd.cli.tools.export.import_record import ImportRecord
from trioetcd.cli.tools.trial_writes import try_writes
from trioetcd.client import Client, KeyValue
from trioetcd.client.values import prefix_range
from trioetcd.wire.errors import (
    Compacted,
    DuplicateKey,
    EtcdError,
    LeaseExists,
    LeaseTTLTooLarge,
    NoSpace,
    PermissionDenied,
)
from trioetcd.wire.net.network import reason
from trioetcd.wire.pb import etcdserverpb, mvccpb

# export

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
    left = _TTLs(session, await session.client())
    async for kv in keys_at(session, *prefix_range(prefix), revision):
        if not is_note(kv.key):
            yield await _exported(kv, left)


async def _changes(
    session: Session, prefix: bytes, since: int, revision: int
) -> AsyncIterator[Item]:
    """The last change of each key after `since`, in the order of the changes.

    Only the end of the history shows which change is the last.  So small values are kept until
    then, and large ones are read again when it is their turn.
    """
    last: dict[bytes, Item | None] = {}  # None: the value is read again
    client, large_bytes = await session.client(), 0
    left = _TTLs(session, client)
    if since < revision:
        start, end = prefix_range(prefix)
        history, first = KeyHistory(session, start), since + 1
        replay = Replay(session, start, end, first, revision, needs_all_deletions=True)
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
                    last[event.key] = await _exported(event.kv, left)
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
            item = await _exported(kv, left)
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
    notes = await read_notes(session, head.prefix)
    is_forced, is_dry = invocation.parsed.is_on("force"), invocation.parsed.is_on("dry-run")
    if not is_forced:
        _check_order(path, head, notes.revision)
    if largest is not None:
        await _check_size(session, largest)
    existing = 0
    with suppress(*([PermissionDenied] if is_forced else [])):  # then only the summary needs it
        existing = await _count(session, head.prefix)
    trial = _Trial(session)

    async def write_all(mode: _Mode) -> _Writer:
        writer = _Writer(session, notes.record, trial, mode, is_forced=is_forced)
        with ProgressBar(session.console, count) as bar:
            await writer.write_all(_items(lines), bar)
        return writer

    conflict = ""
    if existing and not is_forced:
        writer = await write_all(_Mode.COMPARE)
        conflict = writer.conflict(count)
    if is_dry:
        if not conflict:  # or else the real run would not get as far as a write
            await trial.try_notes(notes)
            writer = await write_all(_Mode.TRY)
            conflict = "" if is_forced else writer.conflict(count)
    elif conflict:
        raise CommandFailed(conflict)
    else:
        async with _recording(notes):
            if not head.since:
                await notes.save_revision(UNFINISHED)
            writer = await write_all(_Mode.WRITE)
    tally = writer.tally
    if invocation.parsed.is_on("prune"):
        send = trial.try_batch if is_dry else partial(_write_batch, session)
        tally["deleted"] += await _prune(session, head.prefix, lines, None if conflict else send)
    elif not head.since:
        tally["others"] = max(existing - tally["existing"], 0)
    if not is_dry:
        await notes.save_revision(head.revision)
    _show(invocation, path, head, count, tally, conflict, conflict or trial.refusal)


def _validate(path: str, lines: _Lines) -> tuple[FileHeader, int, Item | None]:
    """The file's header, its number of keys and its largest item.  Raises CommandFailed."""
    count, largest = 0, None
    try:
        found = read(iter(lines))
        head = next(found)
        assert isinstance(head, FileHeader)
        for item in found:
            assert isinstance(item, Item)
            count += not is_note(item.key)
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


def _check_order(path: str, head: FileHeader, here: int | None) -> None:
    """Raises CommandFailed if an earlier file is missing, or a later one was imported."""
    if head.since and (here or UNFINISHED) < head.since:
        raise CommandFailed(
            f"{path} has the changes after revision {head.since}, but the last imported revision "
            f"is {here or UNFINISHED}: import the files in order (--force imports this file "
            "anyway, and overwrites keys that other clients have written)"
        )
    if here is not None and here > head.revision:
        raise CommandFailed(
            f"{path} was exported at revision {head.revision}, but the later revision {here} has "
            "already been imported (--force imports the older file anyway, and overwrites later "
            "values, including those that other clients have written)"
        )


# Which keys were imported


@asynccontextmanager
async def _recording(notes: ImportNotes) -> AsyncIterator[None]:
    """Save the record before and after the writes, and also if they fail halfway."""
    may_save = await notes.save_record()  # or else the notes would look like an earlier release's
    try:
        yield
        if may_save and notes.record.needs_review:
            notes.record.review(await _unrecorded(notes.session, notes.record))
    except CommandFailed, EtcdError:
        with suppress(CommandFailed, EtcdError):  # the first error is the one to report
            await notes.save_record()
        raise
    await notes.save_record()


async def _unrecorded(session: Session, record: ImportRecord) -> Counter[int]:
    """The numbers of keys under the prefix that the record lacks, by their last revision."""
    found = Counter[int]()
    async for kv in keys_at(session, *prefix_range(record.prefix), 0, keys_only=True):
        if not (is_note(kv.key) or record.has(kv.key, kv.mod_revision)):
            found[kv.mod_revision] += 1
    return found


# Writing


class _Mode(Enum):
    COMPARE = auto()
    TRY = auto()  # also ask the server whether it would accept the writes
    WRITE = auto()


@dataclass
class _Trial:
    """The writes of a dry run, up to the first one that a permission or an alarm forbids."""

    session: Session
    refusal: str = ""  # the error with which the real run would stop

    async def try_notes(self, notes: ImportNotes) -> None:
        """The real run writes its notes even if no key differs."""
        try:
            await notes.try_saving()
        except NoSpace as error:
            self.refusal = error_text(error)

    async def try_batch(self, items: Sequence[Item]) -> None:
        if self.refusal:
            return
        try:
            await send_batch(items, self._try, _describe, _ABOUT_ONE_KEY)
        except CommandFailed as failure:
            if not isinstance(failure.__cause__, PermissionDenied | NoSpace):
                raise
            self.refusal = self.refusal or failure.text

    async def _try(self, items: Sequence[Item]) -> None:
        await try_writes(self.session, [(item.key, item.value is None) for item in items])


@dataclass
class _Writer:
    """One pass over a file.  Keys that have the same value and lease already are left alone."""

    session: Session
    record: ImportRecord
    trial: _Trial
    mode: _Mode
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
            if due and self.mode is _Mode.TRY:
                await self.trial.try_batch(list(due))
            elif due and self.mode is _Mode.WRITE:
                await send_batch(list(due), partial(self._write, due), _describe, _ABOUT_ONE_KEY)
            for _ in batch:
                bar.advance()

        await run_parallel(PARALLEL_TRANSACTIONS, batches(items, _size), write_batch)

    async def _compare(self, due: dict[Item, int], items: Sequence[Item]) -> None:
        """Add the items that differ to `due`, with the revision of the key's present value."""
        request, is_real = etcdserverpb.TxnRequest(), self.mode is _Mode.WRITE
        for item in items:
            request.success.add().request_range.key = item.key
        present = await self.session.call(f"{_KV}/Txn", request, etcdserverpb.TxnResponse)
        for item, found in zip(items, present.responses, strict=True):
            kv = next(iter(found.response_range.kvs), None)
            what, revision = _change(item, kv), kv.mod_revision if kv else 0
            is_foreign = kv is not None and not self.record.has(item.key, revision)
            is_inside = item.key.startswith(self.record.prefix)
            self.tally[what] += 1
            self.tally["existing"] += is_inside and kv is not None
            if what != "same":
                due[item] = revision
                if is_foreign:
                    self.tally["foreign"] += 1
                    self.first_foreign = self.first_foreign or item
                if is_foreign and is_real and not self.is_forced:
                    raise _written_by_another([item])
            elif is_foreign and is_real and is_inside:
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


async def _write_batch(session: Session, items: Sequence[Item]) -> None:
    await send_batch(items, partial(_write, session), _describe, _ABOUT_ONE_KEY)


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


async def _prune(
    session: Session,
    prefix: bytes,
    lines: _Lines,
    send: Callable[[Sequence[Item]], Awaitable[None]] | None,
) -> int:
    """Count the keys that are not in the file, and pass their deletions to `send`, if any."""
    kept = {item.key for item in _items(lines)}
    deletions: list[Item] = []

    async def send_deletions(batch: list[Item]) -> None:
        progress.show(f"pruning {len(deletions)} keys: at {_describe(batch[0])}")
        if send:
            await send(batch)

    with Progress(session.console) as progress:
        async for kv in keys_at(session, *prefix_range(prefix), 0, keys_only=True):
            if kv.key not in kept and not is_note(kv.key):
                deletions.append(Item(kv.key, None, 0))
                progress.show(f"found {len(deletions)} keys to prune")
        await run_parallel(PARALLEL_TRANSACTIONS, batches(deletions, _size), send_deletions)
    return len(deletions)


async def _count(session: Session, prefix: bytes) -> int:
    """The number of keys, without the notes of imports."""
    client = await session.client()
    with session.limit():
        notes = [
            await client.count_prefix(one) for one in (NOTES, OLD_NOTES) if one.startswith(prefix)
        ]
        return await client.count_prefix(prefix) - sum(notes)


# The summary


def _show(
    invocation: Invocation,
    path: str,
    head: FileHeader,
    count: int,
    tally: Tally,
    conflict: str,
    refusal: str,
) -> None:
    keys = f"{count} key{'s' * (count != 1)}"
    begin = f"{path} is whole: {keys}" if invocation.parsed.is_on("dry-run") else f"{keys} imported"
    changes = [f"{tally[what]} {what}" for what in ("new", "changed", "deleted") if tally[what]]
    text = f"{begin}, of revision {head.revision}: {', '.join(changes) or 'nothing is new'}\n"
    if tally["others"]:
        text += (
            f"keys in the cluster that are not in the file: {tally['others']} (--prune deletes "
            "them)\n"
        )
    if conflict and invocation.parsed.is_on("prune"):
        text += "without --force, the import would be refused, and change and delete nothing\n"
    numbers = {what: tally[what] for what in ("new", "changed", "deleted", "same", "others")}
    found = {"keys": count, "revision": head.revision, **numbers}
    if refusal:
        found["refused"] = True
    invocation.session.show(own_answer(text, lambda: found))
    if refusal:
        invocation.session.console.complain(f"warning: the import would be refused: {refusal}")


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
                self._console.announce_input(
                    "Reading an export from standard input; press Ctrl-C, and run `import FILE` "
                    "to read a file."
                )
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
    """Earlier releases export the notes of imports, which hold only in their own cluster."""
    return (one for one in read(iter(lines)) if isinstance(one, Item) and not is_note(one.key))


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
