"""The two keys in which the target of an import remembers it: its revision, and its record.

Releases up to 0.8 gave these keys names with NUL bytes, which make `grep` take a list of all keys
for binary data.  A prefix that such a release has imported keeps those names, so that the release
can still continue its imports.
"""

from contextlib import suppress
from dataclasses import dataclass
from itertools import pairwise

from trioetcd.cli.ctl.key_history import KeyHistory
from trioetcd.cli.ctl.session import Session
from trioetcd.cli.tools.export.import_record import ImportRecord, Range
from trioetcd.cli.tools.trial_writes import try_writes
from trioetcd.client import KeyValue
from trioetcd.wire.errors import PermissionDenied

NOTES, OLD_NOTES = b"__trioetcd/import/", b"\0trioetcd/import/"
# Each of these is followed by the imported prefix.
IMPORTED, OLD_IMPORTED = NOTES + b"revision/", OLD_NOTES  # the file's revision, in decimal
RECORD, OLD_RECORD = NOTES + b"written/", OLD_NOTES + b"\0written/"  # an `ImportRecord`
UNFINISHED = 0  # noted while a full export is imported, in place of its revision


def is_note(key: bytes) -> bool:
    return key.startswith((NOTES, OLD_NOTES))


@dataclass
class ImportNotes:
    """The notes of a prefix.  A user who may not read or write them imports without them."""

    session: Session
    revision: int | None  # of the last imported file; None if there was none
    record: ImportRecord
    has_old_names: bool = False

    async def save_revision(self, revision: int) -> None:
        await self._put(OLD_IMPORTED if self.has_old_names else IMPORTED, b"%d" % revision)

    async def save_record(self) -> bool:
        """False if the user may not."""
        return await self._put(OLD_RECORD if self.has_old_names else RECORD, self.record.encode())

    async def try_saving(self) -> None:
        """Raise what `save_record` would raise, without changing a key."""
        name = OLD_RECORD if self.has_old_names else RECORD
        with suppress(PermissionDenied):
            await try_writes(self.session, [(name + self.record.prefix, False)])

    async def _put(self, name: bytes, value: bytes) -> bool:
        client = await self.session.client()
        with suppress(PermissionDenied), self.session.limit():
            await client.put(name + self.record.prefix, value)
            return True
        return False


async def read_notes(session: Session, prefix: bytes) -> ImportNotes:
    client = await session.client()

    async def get(name: bytes) -> KeyValue | None:
        with suppress(PermissionDenied), session.limit():
            return await client.get(name + prefix)
        return None

    imported, stored = await get(OLD_IMPORTED), await get(OLD_RECORD)
    has_old_names = bool(imported or stored)
    if not has_old_names:
        imported, stored = await get(IMPORTED), await get(RECORD)
    record = ImportRecord.decode(prefix, stored.value if stored else b"")
    if stored is None or record.claims_all_older_keys:
        known = await _full_imports(session, imported) if imported else []
        record = record.since(stored.create_revision if stored else 0, adding=known)
    revision = None
    if imported is not None:
        revision = int(imported.value) if imported.value.isdigit() else UNFINISHED
    return ImportNotes(session, revision, record, has_old_names)


async def _full_imports(session: Session, imported: KeyValue) -> list[Range]:
    """The revisions of the imports that left no record, as far as they can be told.

    Releases before 0.8 wrote none.  But they enclosed the writes of a full export between two
    versions of `imported`.  For a file of changes they noted only the end.
    """
    unfinished = b"%d" % UNFINISHED
    versions = [one async for one in KeyHistory(session, imported.key).versions()]
    if imported.version == 2 and len(versions) == 1 and imported.value != unfinished:
        return [(imported.create_revision, imported.mod_revision)]  # the first is compacted
    return [
        (begin.revision, end.revision)
        for begin, end in pairwise(versions)
        if begin.kv.value == unfinished != end.kv.value and not end.is_delete
    ]
