"""Asks a server whether it would accept writes, for dry runs.

Servers check permissions and alarms for all operations of a transaction, whichever branch runs.
So a trial has the writes under a condition that never holds, and changes no key.
"""

from __future__ import annotations

from collections.abc import Sequence

from trioetcd.cli.ctl.session import Session
from trioetcd.wire.pb import etcdserverpb

_Compare = etcdserverpb.Compare


async def try_writes(session: Session, writes: Sequence[tuple[bytes, bool]]) -> None:
    """Each write is a key, and whether it is deleted.  Raises what the real writes would."""
    never = _Compare(key=writes[0][0], target=_Compare.VERSION, result=_Compare.LESS, version=0)
    trial = etcdserverpb.TxnRequest(compare=[never])
    for key, is_deleted in writes:
        operation = trial.success.add()
        (operation.request_delete_range if is_deleted else operation.request_put).key = key
    await session.call("/etcdserverpb.KV/Txn", trial, etcdserverpb.TxnResponse)
