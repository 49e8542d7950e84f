"""Compares the items of a file with the cluster's keys, and writes those that differ.

A key is *foreign* if it exists and no import has written it.  Without --force, a foreign key is
never changed: each write is guarded by the revision at which the key was compared.
"""

from collections import Counter
from collections.abc import (
    Iterable,
    Mapping,
    Sequence,
)
from contextlib import suppress
from dataclasses import dataclass, field
from enum import Enum, auto
from functools import partial

from trioetcd.cli.console import ProgressBar
from trioetcd.cli.ctl.batches import batches, describe_key, exceeds_limit, run_parallel, send_batch
from trioetcd.cli.ctl.session import Session, error_text
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.tools.export.export_format import Item
from trioetcd.cli.tools.export.import_notes import (
    ImportNotes,
)
from trioetcd.cli.tools.export.import_record import ImportRecord
from trioetcd.cli.tools.trial_writes import try_writes
from trioetcd.wire.errors import (
    DuplicateKey,
    EtcdError,
    LeaseExists,
    LeaseTTLTooLarge,
    NoSpace,
    PermissionDenied,
)
from trioetcd.wire.pb import etcdserverpb, mvccpb

PARALLEL_TRANSACTIONS = 8  # a file has each key once, so their order is free
_KV = "/etcdserverpb.KV"
# Errors for which a batch is split, to find the key that causes them.
_ABOUT_ONE_KEY = (PermissionDenied, DuplicateKey, LeaseTTLTooLarge)

Tally = Counter[str]
"""Numbers of keys.  Each item counts as `new`, `changed`, `deleted` or `same`.

An item also counts as `existing` if its key is under the prefix and exists, and as `foreign` if it
would change a foreign key.  `others` are the keys under the prefix that the file lacks.
"""


class Mode(Enum):
    """What a pass does with the items that differ from the cluster's keys."""

    COMPARE = auto()  # only count them
    TRY = auto()  # also ask the server whether it would accept the writes
    WRITE = auto()


@dataclass
class Trial:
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
            await send_batch(items, self._try, describe_item, _ABOUT_ONE_KEY)
        except CommandFailed as failure:
            if not isinstance(failure.__cause__, PermissionDenied | NoSpace):
                raise
            self.refusal = self.refusal or failure.text

    async def _try(self, items: Sequence[Item]) -> None:
        await try_writes(self.session, [(item.key, item.value is None) for item in items])


@dataclass
class Writer:
    """One pass over a file.  Keys that have the same value and lease already are left alone."""

    session: Session
    record: ImportRecord
    trial: Trial
    mode: Mode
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
        async def handle(batch: list[Item]) -> None:
            due: dict[Item, int] = {}
            await send_batch(batch, partial(self._compare, due), describe_item, _ABOUT_ONE_KEY)
            if due and self.mode is Mode.TRY:
                await self.trial.try_batch(list(due))
            elif due and self.mode is Mode.WRITE:
                await send_batch(
                    list(due), partial(self._write, due), describe_item, _ABOUT_ONE_KEY
                )
            for _ in batch:
                bar.advance()

        await run_parallel(PARALLEL_TRANSACTIONS, batches(items, size_of), handle)

    async def _compare(self, due: dict[Item, int], items: Sequence[Item]) -> None:
        """Add the items that differ to `due`, with the revision of the key's present value."""
        request, is_writing = etcdserverpb.TxnRequest(), self.mode is Mode.WRITE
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
                if is_foreign and is_writing and not self.is_forced:
                    raise _written_by_another([item])
            elif is_foreign and is_writing and is_inside:
                self.record.note_equal(revision)

    async def _write(self, seen: dict[Item, int], items: Sequence[Item]) -> None:
        """`seen` has the revisions that `_compare` has found, which become the guards."""
        unchanged = {} if self.is_forced else {item.key: seen[item] for item in items}
        try:
            revision = await _commit(self.session, items, unchanged)
        except EtcdError as error:
            if len(items) > 1 or not (unchanged and exceeds_limit(error)):
                raise
            revision = await _commit(self.session, items)  # the value leaves no space to compare
        if any(item.value is not None for item in items):  # mere deletions may make no revision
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
        f"{describe_item(items[0])}{others} was written by another client, so the import has "
        "stopped there (--force overwrites such keys)"
    )


def size_of(item: Item) -> int:
    return len(item.key) + len(item.value or b"")


def describe_item(item: Item) -> str:
    key = describe_key(item.key)
    return f"line {item.line_number}, {key}" if item.line_number else key


async def _commit(
    session: Session, items: Sequence[Item], unchanged: Mapping[bytes, int] | None = None
) -> int:
    """Write the items, provided that the `unchanged` keys still have those revisions.

    Returns the revision of the write.  Raises CommandFailed or EtcdError.
    """
    client = await session.client()
    for lease_id, ttl in {item.lease_id: item.ttl for item in items if item.lease_id}.items():
        with suppress(LeaseExists), session.limit():
            await client.grant_lease(ttl, lease_id)
    request = request_of(items)
    if isinstance(request, etcdserverpb.PutRequest):
        if not unchanged:
            put = await session.call(f"{_KV}/Put", request, etcdserverpb.PutResponse, is_write=True)
            return put.header.revision
        request = etcdserverpb.TxnRequest(success=[operation_of(items[0])])
    for key, revision in (unchanged or {}).items():
        request.compare.add(key=key, target=etcdserverpb.Compare.MOD, mod_revision=revision)
    done = await session.call(f"{_KV}/Txn", request, etcdserverpb.TxnResponse, is_write=True)
    if not done.succeeded:
        raise _written_by_another(items)
    return done.header.revision


async def write_batch(session: Session, items: Sequence[Item]) -> None:
    await send_batch(items, partial(_commit, session), describe_item, _ABOUT_ONE_KEY)


def request_of(items: Sequence[Item]) -> etcdserverpb.PutRequest | etcdserverpb.TxnRequest:
    """One request for the items.  A lone put stays a put, so any exported value fits again."""
    operations = [operation_of(item) for item in items]
    if len(items) == 1 and items[0].value is not None:
        return operations[0].request_put
    return etcdserverpb.TxnRequest(success=operations)


def operation_of(item: Item) -> etcdserverpb.RequestOp:
    if item.value is None:
        deletion = etcdserverpb.DeleteRangeRequest(key=item.key)
        return etcdserverpb.RequestOp(request_delete_range=deletion)
    put = etcdserverpb.PutRequest(key=item.key, value=item.value, lease=item.lease_id)
    return etcdserverpb.RequestOp(request_put=put)
