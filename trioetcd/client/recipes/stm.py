"""Software transactional memory: runs a function of reads and writes as one transaction.

    async def transfer(stm: STM) -> None:
        a, b = int(await stm.text("a")), int(await stm.text("b"))
        stm.put("a", str(a - 10))
        stm.put("b", str(b + 10))

    await client.stm(transfer)

Reads are recorded with their revisions, and writes are kept until the end.  Then one transaction
checks that no key that was read has changed, and writes.  Otherwise it reads these keys again, and
the function runs again with their new values.  It also runs again if the revision that it reads is
compacted meanwhile.
Source: etcd client/v3/concurrency/stm.go.
"""

import inspect
import random
from collections.abc import Awaitable, Callable, Hashable
from contextlib import ExitStack
from datetime import timedelta
from functools import cached_property
from typing import Literal, get_args

import trio

from trioetcd.client.errors import Conflict
from trioetcd.client.kv import KV
from trioetcd.client.proxy_decorators import Arguments, takes
from trioetcd.client.recipes.conflicts import MAX_ATTEMPTS, RetryOrder, Turn, conflict_pause
from trioetcd.client.recipes.counter import Counters, Increment
from trioetcd.client.txn import Condition, Operation, delete, get, key, put
from trioetcd.client.values import (
    AnyLease,
    Data,
    KeyValue,
    Listing,
    Value,
    key_ttl,
    to_bytes,
    value_bytes,
)
from trioetcd.wire.errors import Compacted

Isolation = Literal["serializable-snapshot", "serializable", "repeatable-reads", "read-committed"]
"""The isolation level of `Client.stm` decides when its function has to run again.

serializable-snapshot  All reads see the revision of the first read.  The function runs again if a
                       key that it reads or writes has changed since that revision.
serializable           All reads see the revision of the first read.  The function runs again if a
                       key that it has read has changed.
repeatable-reads       Each key is read at the revision that is current when it is first requested.
                       The function runs again if a key that it has read has changed.
read-committed         Nothing is checked, so the function never runs again.
"""


class STM:
    """One attempt of a transaction, which `Client.stm` passes to your function.

    `get` and `text` read from the server.  `put` and `delete` are buffered, and are committed
    together when the function returns.
    """

    def __init__(self, client: KV, isolation: Isolation, known: dict[bytes, Listing]) -> None:
        self._client = client
        self._isolation = isolation
        self._is_snapshot = isolation in ("serializable-snapshot", "serializable")
        self._known = known  # read by the last attempt, all at one revision
        self._read: dict[bytes, Listing] = {}
        self._written: dict[bytes, Operation] = {}
        self._values: dict[bytes, bytes | None] = {}  # of `_written`; None: deleted
        self._revision = 0  # of the first read
        self._added: list[Operation] = []
        self._is_compacted = False  # `_revision` cannot be read any more
        self._has_ended = False

    async def get(self, key: Data) -> bytes | None:
        """Return a key's value, or None if the key does not exist.

        If this attempt has already read or written the key, that value is returned again.
        """
        name = to_bytes(key)
        if name in self._values:
            return self._values[name]
        found = await self._found(name)
        return None if found is None else found.value

    async def text(self, key: Data, default: str = "") -> str:
        """Like `get`, but return the value decoded as UTF-8, or `default` instead of None."""
        value = await self.get(key)
        return default if value is None else value.decode()

    def put(
        self,
        key: Data,
        value: Value,
        *,
        lease: AnyLease | None = None,
        lease_id: int = 0,
        ttl: float | timedelta | None = None,
    ) -> None:
        """Write a key when the transaction commits.  `ttl` works as in `Client.put`."""
        self._require_open()
        name = to_bytes(key)
        self._written[name] = put(name, value, lease=lease, lease_id=lease_id, ttl=ttl)
        self._values[name] = value_bytes(value)

    def delete(self, key: Data) -> None:
        """Delete a key when the transaction commits."""
        self._require_open()
        name = to_bytes(key)
        self._written[name] = delete(name)
        self._values[name] = None

    def add(self, operation: Operation) -> None:
        """Run an operation of `trioetcd.op`, or a prepared queue item, with the commit.

        `get` does not see the operation's writes, and its keys are not checked for conflicts.
        """
        self._require_open()
        self._added.append(operation)

    def _require_open(self) -> None:
        if self._has_ended:
            raise RuntimeError("the function of this STM has returned, so the write would be lost")

    async def _found(self, name: bytes) -> KeyValue | None:
        if name not in self._read:
            # If concurrent tasks read one key, all get the result that the commit will check.
            self._read.setdefault(name, await self._fetch(name))
        items = self._read[name].items
        return items[0] if items else None

    async def _fetch(self, name: bytes) -> Listing:
        if not self._is_snapshot:
            found = self._known.get(name)
            return await self._client.range(name, b"") if found is None else found
        if self._known:  # the other keys must be read at the same revision as these
            self._revision = next(iter(self._known.values())).revision
        elif not self._revision:
            # Concurrent reads do not wait for each other, or their timeouts would add up.  The
            # first response sets the revision, and a read that has seen another is repeated.
            found = await self._client.range(name, b"")
            self._revision = self._revision or found.revision
            if found.revision == self._revision:
                return found
        if name in self._known:
            return self._known[name]
        try:
            return await self._client.range(name, b"", revision=self._revision)
        except Compacted:
            self._is_compacted = True
            raise

    async def _commit(self) -> dict[bytes, Listing] | None:
        """Commit.  Returns None on success, else the current state of the keys that were read."""
        writes = [*self._written.values(), *self._added]
        if not writes and (self._is_snapshot or len(self._read) <= 1):
            return None  # all reads were of one revision, and there is nothing to write
        names = list(self._read)
        done = await self._client.txn(
            when=self._conditions(),
            then=writes,
            otherwise=[get(name) for name in names],
        )
        if done.succeeded:
            return None
        fetched = (one for one in done.results if isinstance(one, Listing))
        return {
            name: Listing(one.items, one.count, one.more, done.revision)
            for name, one in zip(names, fetched, strict=True)
        }

    def _conflicting_key(self, changed: dict[bytes, Listing]) -> bytes:
        """The key of a conflict: the first that changed since it was read, or one written."""
        names = (name for name, found in changed.items() if found.items != self._read[name].items)
        return next(names, None) or next(iter(self._written), b"")

    def _conditions(self) -> list[Condition]:
        if self._isolation == "read-committed":
            return []
        conditions = [
            key(name).mod_revision == (found.items[0].mod_revision if found.items else 0)
            for name, found in self._read.items()
        ]
        if self._isolation == "serializable-snapshot" and self._revision:
            conditions += [
                key(name).mod_revision < self._revision + 1
                for name in self._written
                if name not in self._read
            ]
        return conditions


class TransactionalKV(KV):
    """`KV` with the calls that read, write, and try again after a conflict."""

    _write_fence: Hashable = None  # of a `Fenced`

    @cached_property
    def _counters(self) -> Counters:
        return Counters()

    @cached_property
    def _retry_order(self) -> RetryOrder:
        return RetryOrder()

    @takes(Arguments.CALLBACK)
    async def stm[T](
        self,
        function: Callable[[STM], Awaitable[T]],
        *,
        isolation: Isolation = "serializable-snapshot",
        attempts: int = MAX_ATTEMPTS,
    ) -> T:
        """Run a function's reads and writes as one transaction, and return the function's result.

            async def count(stm):
                stm.put("visits", int(await stm.text("visits", "0")) + 1)

            await client.stm(count)

        STM stands for software transactional memory.  If another writer causes a conflict, the
        function runs again, so it must not have any effects except through its `STM` argument.
        `isolation` selects what counts as a conflict; see `Isolation`.

        Raises:
            Conflict: all `attempts` conflicted with other writers.
            MaybeApplied: it is not known whether the writes were applied.
        """
        return await run_stm(
            self, function, isolation, attempts, self._endpoints.rng, self._retry_order
        )

    async def increment(
        self, key: Data, by: int = 1, *, ttl: float | timedelta | None = None
    ) -> int:
        """Add `by` to the integer in a key, and return the new number.

            print("you are visitor", await client.increment("visitors"))

        A missing key counts as 0, and is created with `ttl`, which works as in `put`.  An existing
        key keeps its lease, or stays without one.  The value must consist of ASCII digits, with an
        optional sign.  After a conflict with another writer, the call tries again.

        The client sends concurrent increments with the same key, fence and `ttl` as one write, so
        use one client for the whole program.  Each caller gets its own number, and keeps its own
        `timeout`.  A caller that gives up before that write adds nothing.

        Raises:
            ValueError: the key's value is not an integer.  It is left as it is.
            NotApplied: no server responded, and nothing was added.
            MaybeApplied: it is not known whether `by` was added.  Another call may add it twice.
            Conflict: all 1,000 attempts conflicted with other writers.
        """
        if isinstance(by, bool) or not isinstance(by, int):
            raise TypeError(f"`by` must be an integer, not {by!r}")
        seconds = None if ttl is None else key_ttl(ttl)
        call = Increment(self, to_bytes(key), by, seconds, self._write_fence)
        return await self._counters.add(call)


def call_async[T](function: Callable[..., Awaitable[T]], *arguments: object) -> Awaitable[T]:
    """Call the function of an STM.  Raises TypeError if it is not async."""
    result = function(*arguments)
    if not inspect.isawaitable(result):
        raise TypeError("the function passed to `stm` must be async: define it with `async def`")
    return result


async def run_stm[T](
    client: KV,
    function: Callable[[STM], Awaitable[T]],
    isolation: Isolation,
    attempts: int,
    rng: random.Random,
    retry_order: RetryOrder,
) -> T:
    """See `Client.stm`."""
    if isolation not in get_args(Isolation):
        raise ValueError(f"isolation must be {' or '.join(get_args(Isolation))}, not {isolation}")
    known: dict[bytes, Listing] = {}
    turn: Turn | None = None
    with ExitStack() as stack:
        for attempt in range(attempts):
            stm = STM(client, isolation, known)
            try:
                result = await call_async(function, stm)
            except Exception:
                if not stm._is_compacted:
                    raise
            except BaseExceptionGroup as group:  # the function's tasks were also cancelled
                if stm._is_compacted and (interruptions := group.split(Exception)[1]):
                    raise interruptions from None
                raise
            finally:
                stm._has_ended = True
            if stm._is_compacted:  # whether the function has raised, wrapped or ignored the error
                known = {}
                continue
            changed = await stm._commit()
            if turn is not None:
                turn.note_response()
            if changed is None:
                return result
            known = changed
            # After its first conflict, the call waits for its turn among this client's tasks, and
            # keeps that turn.  Later conflicts are with other clients, and get a random pause.
            if turn is not None:
                await trio.sleep(conflict_pause(attempt + 1, rng))
                if len(known) == 1:  # a busy key has changed again, and is cheap to read
                    known = {}
            else:
                turn = retry_order.join(stm._conflicting_key(changed))
                stack.callback(turn.leave)
                if await turn.wait(client._endpoints.timeout):
                    known = {}  # outdated after the wait
    raise Conflict(attempts)
