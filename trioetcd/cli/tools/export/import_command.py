"""import: writes the keys of a file that `export` has made.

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
    Iterator,
    Sequence,
)
from contextlib import asynccontextmanager, closing, suppress
from functools import partial
from tempfile import SpooledTemporaryFile
from typing import IO

from trioetcd.cli.console import Console, ProgressBar
from trioetcd.cli.ctl.batches import batches, exceeds_limit, run_parallel
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.ctl.revisions import keys_at
from trioetcd.cli.ctl.session import Session, error_text
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.pflag import Flag
from trioetcd.cli.progress import Progress
from trioetcd.cli.text_lines import TextLines
from trioetcd.cli.tools.export.export_format import FileHeader, InvalidLine, Item, read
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
from trioetcd.cli.tools.export.import_writer import (
    PARALLEL_TRANSACTIONS,
    Mode,
    Tally,
    Trial,
    Writer,
    describe_item,
    operation_of,
    request_of,
    size_of,
    write_batch,
)
from trioetcd.client.values import prefix_range
from trioetcd.wire.errors import (
    EtcdError,
    PermissionDenied,
)
from trioetcd.wire.net.network import reason
from trioetcd.wire.pb import etcdserverpb

ALWAYS_FITS_BYTES = 1024  # no server's limit is lower, so files of smaller keys need no trial
SPOOL_BYTES = 16 << 20  # of standard input stay in memory; more goes to a temporary file


async def import_file(invocation: Invocation) -> None:
    """Import a file; it is validated first, so that nothing is written if any line is wrong."""
    path = invocation.only_argument("import needs one argument, a file")
    with closing(_Lines(path, invocation.session.console)) as lines:
        await _import(invocation, path, lines)


async def _import(invocation: Invocation, path: str, lines: _Lines) -> None:
    """Check all that can be checked, and then write, so that a refusal changes nothing.

    If the prefix has keys, a first pass over the file looks for a *conflict*: a key that another
    program has written, and that the import would change.  --force skips that pass.  A conflict
    fails a real run, and a dry run reports it.  The second pass writes, or in a dry run asks the
    server whether it would accept the writes.  Pruning follows, and the file's revision is noted
    last.
    """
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
    trial = Trial(session)

    async def run_pass(mode: Mode) -> Writer:
        writer = Writer(session, notes.record, trial, mode, is_forced=is_forced)
        with ProgressBar(session.console, count) as bar:
            await writer.write_all(_items(lines), bar)
        return writer

    conflict = ""
    if existing and not is_forced:
        writer = await run_pass(Mode.COMPARE)
        conflict = writer.conflict(count)
    if is_dry:
        if not conflict:  # or else the real run would not get as far as a write
            await trial.try_notes(notes)
            writer = await run_pass(Mode.TRY)
            conflict = "" if is_forced else writer.conflict(count)
    elif conflict:
        raise CommandFailed(conflict)
    else:
        async with _recording(notes):
            if not head.since:
                await notes.save_revision(UNFINISHED)
            writer = await run_pass(Mode.WRITE)
    tally = writer.tally
    if invocation.parsed.is_on("prune"):
        send = trial.try_batch if is_dry else partial(write_batch, session)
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
            if largest is None or size_of(item) > size_of(largest):
                largest = item
    except InvalidLine as error:
        raise CommandFailed(f"{path}: {error}") from error
    return head, count, largest


async def _check_size(session: Session, item: Item) -> None:
    """Raise CommandFailed if the server's size limit excludes an item; change no key.

    Servers apply the limit to writes only.  So the trial is a transaction of the item's size that
    would delete a key, under a condition that never holds.
    """
    size = request_of([item]).ByteSize()
    if size < ALWAYS_FITS_BYTES:
        return
    compare = etcdserverpb.Compare
    trial = etcdserverpb.TxnRequest(
        compare=[
            compare(key=IMPORTED, target=compare.VERSION, result=compare.LESS, version=0),
            compare(key=IMPORTED, target=compare.VALUE, value=bytes(size)),
        ],
        success=[operation_of(Item(IMPORTED, None, 0))],
    )
    overhead = trial.ByteSize() - size
    trial.compare[1].value = bytes(size - overhead)
    try:
        await session.call("/etcdserverpb.KV/Txn", trial, etcdserverpb.TxnResponse)
    except PermissionDenied:  # for IMPORTED; the size is validated first
        pass
    except EtcdError as error:
        if not exceeds_limit(error):
            raise
        raise CommandFailed(
            f"{describe_item(item)} needs a request of {size} bytes: {error_text(error)}; "
            "raise --max-request-bytes"
        ) from error


def _check_order(path: str, head: FileHeader, imported: int | None) -> None:
    """Raises CommandFailed if an earlier file is missing, or a later one was imported.

    `imported` is the revision of the last imported file, or None if there was none.
    """
    if head.since and (imported or UNFINISHED) < head.since:
        raise CommandFailed(
            f"{path} has the changes after revision {head.since}, but the last imported revision "
            f"is {imported or UNFINISHED}: import the files in order (--force imports this file "
            "anyway, and overwrites keys that other clients have written)"
        )
    if imported is not None and imported > head.revision:
        raise CommandFailed(
            f"{path} was exported at revision {head.revision}, but the later revision {imported} "
            "has already been imported (--force imports the older file anyway, and overwrites "
            "later values, including those that other clients have written)"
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
        progress.show(f"pruning {len(deletions)} keys: at {describe_item(batch[0])}")
        if send:
            await send(batch)

    with Progress(session.console) as progress:
        async for kv in keys_at(session, *prefix_range(prefix), 0, keys_only=True):
            if kv.key not in kept and not is_note(kv.key):
                deletions.append(Item(kv.key, None, 0))
                progress.show(f"found {len(deletions)} keys to prune")
        await run_parallel(PARALLEL_TRANSACTIONS, batches(deletions, size_of), send_deletions)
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
