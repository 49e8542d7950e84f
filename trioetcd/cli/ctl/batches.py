"""Work on many keys: batches that fit a server's limits, and a bounded number of parallel calls.

No call reports a server's --max-txn-ops and --max-request-bytes.  So batches are built well below
the defaults, and a batch that is rejected all the same is split.
"""

from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence

import trio

from trioetcd.cli.ctl.session import error_text
from trioetcd.cli.errors import CommandFailed
from trioetcd.wire.errors import (
    EtcdError,
    QuotaExceeded,
    Refused,
    RequestTooLarge,
    Status,
    TooManyOperations,
)
from trioetcd.wire.go import go_quote

BATCH_ITEMS, BATCH_BYTES = 100, 512 * 1024  # servers accept 128 and 1.5 MiB by default
SHOWN_KEY_BYTES = 200


def batches[T](items: Iterable[T], size_of: Callable[[T], int]) -> Iterator[list[T]]:
    """Group items in their order; one that exceeds BATCH_BYTES is a batch of its own."""
    batch: list[T] = []
    total = 0
    for item in items:
        size = size_of(item)
        if batch and (len(batch) == BATCH_ITEMS or total + size > BATCH_BYTES):
            yield batch
            batch, total = [], 0
        batch.append(item)
        total += size
    if batch:
        yield batch


async def send_batch[T](
    batch: Sequence[T],
    send: Callable[[Sequence[T]], Awaitable[object]],
    describe: Callable[[T], str],
    also_split: tuple[type[EtcdError], ...] = (),
) -> None:
    """Send a batch, and its halves in order if it is too large or fails with `also_split`.

    Raises:
        CommandFailed: the server has rejected the batch; `describe` names the item.
    """
    try:
        await send(batch)
    except EtcdError as error:
        if len(batch) == 1 or not (may_pass_in_parts(error) or isinstance(error, also_split)):
            others = f" and {len(batch) - 1} more" if len(batch) > 1 else ""
            raise CommandFailed(f"{describe(batch[0])}{others}: {error_text(error)}") from error
        middle = len(batch) // 2
        for half in (batch[:middle], batch[middle:]):
            await send_batch(half, send, describe, also_split)


def may_pass_in_parts(error: EtcdError) -> bool:
    """Whether a batch is too large for a request, or for what is left of a quota."""
    return exceeds_limit(error) or isinstance(error, QuotaExceeded)


def exceeds_limit(error: EtcdError) -> bool:
    """Whether etcd, or gRPC on either side, has rejected a message for its size."""
    if isinstance(error, QuotaExceeded):  # it has the same status as gRPC's limit
        return False
    is_grpc = isinstance(error, Refused) and error.status is Status.RESOURCE_EXHAUSTED
    return is_grpc or isinstance(error, RequestTooLarge | TooManyOperations)


def describe_key(key: bytes) -> str:
    return f"key {go_quote(key[:SHOWN_KEY_BYTES])}{'…' if len(key) > SHOWN_KEY_BYTES else ''}"


async def run_parallel[T](
    limit: int, items: Iterable[T], work: Callable[[T], Awaitable[None]]
) -> None:
    """Call `work` for each item, with at most `limit` calls under way, in the order of the items.

    Raises:
        EtcdError, CommandFailed: a call was refused, or ran out of time; the others are cancelled.
    """
    rest = iter(items)  # shared by the tasks
    failures: list[EtcdError | CommandFailed] = []
    async with trio.open_nursery() as nursery:

        async def work_on() -> None:
            try:
                for item in rest:
                    await work(item)
            except (EtcdError, CommandFailed) as error:
                failures.append(error)
                nursery.cancel_scope.cancel()

        for _ in range(limit):
            nursery.start_soon(work_on)
    if failures:
        raise failures[0]
