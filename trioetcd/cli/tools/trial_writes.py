"""Asks a server whether it would accept writes, for dry runs.

Servers check permissions and alarms for all operations of a transaction, whichever branch runs.
So a trial has the writes under a condition that never holds, and changes no key.
"""

from collections.abc import Sequence

from trioetcd.cli.ctl.session import Session
from trioetcd.wire.pb import etcdserverpb

_Compare = etcdserverpb.Compare


async def try_writes(session: Session, writes: Sequence[tuple[bytes, bool]]) -> None:
    """Each write is a key, and whether it is deleted.  Raises what the real writes would."""
    request = etcdserverpb.TxnRequest(compare=[_Compare(key=writes[0][0])])
    for key, is_deleted in writes:
        operation = request.success.add()
        (operation.request_delete_range if is_deleted else operation.request_put).key = key
    await try_transaction(session, request)


async def try_transaction(session: Session, request: etcdserverpb.TxnRequest) -> None:
    """Raises what the request would, also for its size.  It needs a condition and no `failure`."""
    first, *others = request.compare
    never = _Compare(key=first.key, target=_Compare.VERSION, result=_Compare.LESS, version=0)
    trial = etcdserverpb.TxnRequest(compare=[never, *others], success=request.success)
    await session.call("/etcdserverpb.KV/Txn", trial, etcdserverpb.TxnResponse)
