"""Clients that write, read, watch and hold leases at random, and note the answers.

Every value that is put is unique, so that a read shows which write it saw.  A call is tried once;
if the answer leaves open whether the server did it, the operation's outcome is unknown.
"""

import copy
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Any

import trio

from tests.sim.checks.history import (
    Delete,
    Delivery,
    Event,
    Get,
    Listing,
    Operation,
    Put,
    PutAll,
    ReadResult,
    Request,
    Swap,
    WatchRecord,
    WriteResult,
)
from tests.sim.checks.violations import EarlyExpiry, StaleRead
from tests.sim.workloads.locks import LockOwnership
from tests.sim.workloads.rpc import Connection, User, describe
from trioetcd.testing.trace import Trace
from trioetcd.wire.errors import (
    AuthOldRevision,
    DeadlineExceeded,
    EtcdError,
    InvalidAuthToken,
    LeaderChanged,
    LeaseNotFound,
    NoLeader,
    TooManyRequests,
)
from trioetcd.wire.grpc.client.channel import Backoff, Channel, ChannelOptions, open_channel
from trioetcd.wire.grpc.client.errors import ChannelClosed, TimedOut, Unavailable
from trioetcd.wire.grpc.client.keepalive import ClientKeepAlive
from trioetcd.wire.net.network import Address, Network
from trioetcd.wire.pb import etcdserverpb, mvccpb

PATIENCE = (0.7, 2.0, 9.0)  # seconds a client waits for an answer: some give up before servers do
KEYS = tuple(b"key/%d" % number for number in range(5))
RETRY_SECONDS = 0.1
COMPACTIONS = 0.02  # of all that a client does
READS_IN_TXNS = 0.25  # of all reads
LEASED = b"lease/"  # in front of keys that go with a lease
UNRECORDED = b"other/"  # in front of keys whose operations are not part of the history
CERTAINLY_NOT = (
    LeaderChanged,
    LeaseNotFound,
    NoLeader,
    TooManyRequests,
    InvalidAuthToken,
    AuthOldRevision,
)
"""Refusals after which nothing was, or ever will be, done."""

_KV = "/etcdserverpb.KV/"
_WATCH = "/etcdserverpb.Watch/Watch"
_PROGRESS = etcdserverpb.WatchRequest(progress_request={}).SerializeToString()
_ABSENT = (  # the ways to say that a key does not exist
    etcdserverpb.Compare(target="VERSION", version=0),
    etcdserverpb.Compare(target="CREATE", create_revision=0),
    etcdserverpb.Compare(target="MOD", mod_revision=0),
)
HOUR = 3600.0
PATIENT = ChannelOptions(connect_seconds=HOUR, keep_alive=ClientKeepAlive(HOUR, HOUR))
_OPTIONS = ChannelOptions(
    connect_seconds=1.0,
    keep_alive=ClientKeepAlive(interval=10.0, timeout=2.0),
    backoff=Backoff(first=0.05, most=0.5),
)


def is_unknown(error: EtcdError) -> bool:
    """Whether a refused call may have been carried out, or will be."""
    if isinstance(error, Unavailable | TimedOut | ChannelClosed):
        return error.maybe_sent
    return not isinstance(error, CERTAINLY_NOT)


@dataclass
class LeasedKey:
    """A key with a lease that was kept alive for a while, and may be gone after that."""

    lease: int
    ttl: int
    key: bytes
    renewed: list[tuple[float, float]] = field(default_factory=list)  # asked, and acknowledged
    revoked: float | None = None  # when that was asked for


@dataclass
class ClientRecords:
    """The notes of all clients."""

    trace: Trace
    operations: list[Operation] = field(default_factory=list)
    watches: list[WatchRecord] = field(default_factory=list)
    leases: list[LeasedKey] = field(default_factory=list)
    lock_ownerships: list[LockOwnership] = field(default_factory=list)
    listings: list[Listing] = field(default_factory=list)
    backups: list[list[mvccpb.KeyValue]] = field(default_factory=list)  # the puts in each
    refusals: dict[str, int] = field(default_factory=dict)
    on_result: Callable[[Operation], None] = lambda _: None  # may raise a Violation

    def refused(self, error: EtcdError) -> None:
        words = str(error)
        self.refusals[words] = self.refusals.get(words, 0) + 1


class Client:
    """A client that sends each call to a random server."""

    def __init__(
        self,
        number: int,
        channels: Sequence[Channel],
        rng: random.Random,
        notes: ClientRecords,
        user: User | None = None,
    ) -> None:
        self.user = user
        self._token: tuple[tuple[bytes, bytes], ...] = ()  # as metadata
        self.name = f"client{number}"
        self.number = number
        self.rng = rng
        self.notes = notes
        self.patience: Sequence[float] = PATIENCE
        self._channels = channels
        self._values = count(1)

    def channel(self) -> Channel:
        return self.rng.choice(self._channels)

    def at(self, server: int) -> Client:
        """This client with only one of its connections, which is given by its position."""
        pinned = copy.copy(self)
        pinned._channels = [self._channels[server]]
        return pinned

    def value(self) -> bytes:
        """A unique value of varying length."""
        return self.short_value() + b"." * self.rng.choice((0, 0, 0, 100, 5000))

    def short_value(self) -> bytes:
        """A unique value of a few bytes."""
        return b"%d.%d" % (self.number, next(self._values))

    @asynccontextmanager
    async def connection(self) -> AsyncIterator[Connection]:
        """The connection to a random server, with a token if the client has a user."""
        connection = Connection(self.channel())
        if self.user is not None and not self._token:
            with _deadline(max(self.patience)):
                await connection.log_in(*self.user)
            self._token = connection.metadata
        connection.metadata = self._token
        try:
            yield connection
        except InvalidAuthToken:  # a member forgets simple tokens when it restarts
            self._token = ()
            raise

    async def call(self, path: str, request: bytes) -> bytes:
        """Raises EtcdError."""
        async with self.connection() as connection:
            timeout = self.rng.choice(self.patience)
            return await connection.channel.unary(
                path, request, metadata=connection.metadata, timeout=timeout
            )

    async def rpc(self, name: str, /, **fields: Any) -> Any:
        """`call` a method such as "KV/Put" with the fields of its request."""
        path, request, response = describe(name)
        self.notes.trace.note(self.name, f"calls {name} {fields}")
        return response.FromString(await self.call(path, request(**fields).SerializeToString()))

    # -- Reads and writes

    async def work(self, mean_pause: float, noted: Callable[[], int]) -> None:
        """Do one operation after another until cancelled.

        `noted` returns the revision up to which may be compacted.
        """
        while True:
            await trio.sleep(self.rng.expovariate(1 / mean_pause))
            if self.rng.random() < COMPACTIONS:
                await self.compact(noted() - self.rng.randrange(20))
            else:
                await self.do(self.choose())

    async def compact(self, revision: int) -> bool:
        """Return whether the compaction was acknowledged."""
        request = etcdserverpb.CompactionRequest(
            revision=revision, physical=self.rng.random() < 0.3
        )
        self.notes.trace.note(self.name, f"compacts at {revision}")
        return await self._try(self.call(_KV + "Compact", request.SerializeToString()))

    def choose(self) -> Request:
        rng = self.rng
        key = rng.choice(KEYS)
        kind = rng.random()
        if kind < 0.35:
            return Get(key, serializable=rng.random() < 0.2)
        if kind < 0.65:
            return Put(key, self.value())
        if kind < 0.75:
            return Delete(key)
        if kind < 0.9:
            return Swap(key, self._guess(key), self.value())
        return PutAll(tuple((key, self.value()) for key in sorted(rng.sample(KEYS, 2))))

    def _guess(self, key: bytes) -> bytes | None:
        """The value that the key most likely has: the one last seen."""
        for one in reversed(self.notes.operations[-40:]):
            if isinstance(one.request, Put) and one.request.key == key and one.is_known:
                return one.request.value
            if isinstance(one.request, Get) and one.request.key == key:
                return one.result.value if isinstance(one.result, ReadResult) else None
        return None

    async def do(self, request: Request) -> Operation | None:
        """Carry out and note one operation; None if it was certainly not done."""
        trace = self.notes.trace
        operation = Operation(self.number, request, trio.current_time())
        trace.note(self.name, f"asks {request}")
        position = len(self.notes.operations)
        self.notes.operations.append(operation)
        try:
            operation.result = await self._ask(request)
        except EtcdError as error:
            self.notes.refused(error)
            trace.note(self.name, f"receives {error}")
            if not is_unknown(error):
                del self.notes.operations[self._find(operation, position)]
                return None
        else:
            operation.returned = trio.current_time()
            trace.note(self.name, f"gets {operation.result}")
            self.notes.on_result(operation)
        return operation

    async def write_until_acknowledged(self) -> None:
        while True:
            operation = await self.do(Put(self.rng.choice(KEYS), self.short_value()))
            if operation is not None and operation.is_known:
                return
            await trio.sleep(RETRY_SECONDS)

    def _find(self, operation: Operation, position: int) -> int:
        """Find an operation at `position` or before, as earlier ones may have been removed."""
        operations = self.notes.operations
        position = min(position, len(operations) - 1)
        while operations[position] is not operation:
            position -= 1
        return position

    async def _ask(self, request: Request) -> ReadResult | WriteResult:
        match request:
            case Get(key, serializable) if self.rng.random() < READS_IN_TXNS:
                read = {"request_range": {"key": key, "serializable": serializable}}
                done = await self.rpc("KV/Txn", success=[read])
                return _found_by(done)
            case Get(key, serializable):
                message = etcdserverpb.RangeRequest(key=key, serializable=serializable)
                answer = await self.call(_KV + "Range", message.SerializeToString())
                return _found(etcdserverpb.RangeResponse.FromString(answer))
            case Put(key, value, lease):
                put = etcdserverpb.PutRequest(key=key, value=value, lease=lease)
                answer = await self.call(_KV + "Put", put.SerializeToString())
                return WriteResult(etcdserverpb.PutResponse.FromString(answer).header.revision)
            case Delete(key, range_end):
                end = range_end or self._end(key)
                delete = etcdserverpb.DeleteRangeRequest(key=key, range_end=end)
                answer = await self.call(_KV + "DeleteRange", delete.SerializeToString())
                deleted = etcdserverpb.DeleteRangeResponse.FromString(answer)
                return WriteResult(deleted.header.revision, deleted.deleted)
            case Swap() | PutAll():
                answer = await self.call(_KV + "Txn", self._txn(request).SerializeToString())
                done = etcdserverpb.TxnResponse.FromString(answer)
                if done.succeeded:
                    return WriteResult(done.header.revision)
                return _found_by(done)

    def _txn(self, request: Swap | PutAll) -> etcdserverpb.TxnRequest:
        if isinstance(request, PutAll):
            puts = etcdserverpb.TxnRequest(success=[_put(*pair) for pair in request.pairs])
            if self.rng.random() < 0.5:
                return puts
            return etcdserverpb.TxnRequest(success=[etcdserverpb.RequestOp(request_txn=puts)])
        key, end = request.key, self._end(request.key)
        compare = etcdserverpb.Compare(key=key, range_end=end, result=etcdserverpb.Compare.EQUAL)
        if request.expected is None:
            compare.MergeFrom(self.rng.choice(_ABSENT))
        elif self.rng.random() < 0.6 and (revision := self._revision_of(key, request.expected)):
            compare.target, compare.mod_revision = etcdserverpb.Compare.MOD, revision
        else:
            compare.target, compare.value = etcdserverpb.Compare.VALUE, request.expected
        get = etcdserverpb.RangeRequest(key=key, range_end=end)
        return etcdserverpb.TxnRequest(
            compare=[compare],
            success=[_put(key, request.value)],
            failure=[etcdserverpb.RequestOp(request_range=get)],
        )

    def _revision_of(self, key: bytes, value: bytes) -> int:
        """The revision of the recent put of a value, which identifies it as well; 0 if unknown."""
        for one in self.notes.operations[-40:]:
            if one.request == Put(key, value) and one.result is not None:
                return one.result.revision
        return 0

    def _end(self, key: bytes) -> bytes:
        """An end that makes the key a range of one, which may take several steps, or none."""
        return key + b"\0" if self.rng.random() < 0.5 else b""

    # -- Watches

    async def watch(self, watching: WatchRecord) -> None:
        """Watch until cancelled, on one server after another, from where the last one stopped."""
        self.notes.watches.append(watching)
        while True:
            try:
                compacted = await self._watch_once(watching)
                if compacted:
                    watching.is_over = True
                    watching = WatchRecord(compacted, watching.key, watching.range_end)
                    self.notes.watches.append(watching)
            except EtcdError as error:
                self.notes.trace.note(self.name, f"watch ends: {error}")
            except trio.BrokenResourceError:
                pass  # the server has ended it well
            watching.drop_fragments()
            await trio.sleep(self.rng.uniform(0.05, 0.5))

    async def watch_briefly(self, watching: WatchRecord, seconds: float) -> None:
        """Watch on one stream for a while, and ask at once how far the watch has come."""
        watching.is_over = True
        self.notes.watches.append(watching)
        with trio.move_on_after(seconds), suppress(EtcdError, trio.BrokenResourceError):
            await self._watch_once(watching, asks_progress=True)

    async def _watch_once(self, watching: WatchRecord, *, asks_progress: bool = False) -> int:
        """Watch until the stream ends.

        Returns the revision to begin again from if the next one was compacted, else 0.
        """
        create = etcdserverpb.WatchCreateRequest(
            key=watching.key,
            range_end=watching.range_end,
            start_revision=watching.next_revision,
            progress_notify=True,
            fragment=True,
            prev_kv=self.rng.random() < 0.3,
        )
        request = etcdserverpb.WatchRequest(create_request=create).SerializeToString()
        async with (
            self.connection() as connection,
            connection.channel.stream(_WATCH, metadata=connection.metadata) as stream,
        ):
            await stream.send(request)
            if asks_progress:
                await stream.send(_PROGRESS)
            while (message := await stream.receive()) is not None:
                response = etcdserverpb.WatchResponse.FromString(message)
                if response.canceled:
                    self.notes.trace.note(self.name, f"watch canceled: {response.cancel_reason}")
                    if InvalidAuthToken.text in response.cancel_reason:
                        raise InvalidAuthToken
                    return response.compact_revision
                if response.created:
                    watching.start_revision = (
                        watching.start_revision or response.header.revision + 1
                    )
                else:
                    delivery = _delivery(response)
                    watching.deliveries.append(delivery)
                    self.notes.trace.note(self.name, f"watch receives {delivery}")
        return 0

    # -- Leases

    async def hold_leases(self) -> None:
        """Grant leases, keep each alive for a while and let it go, until cancelled."""
        for number in count(1):
            held = await self._grant(number, self.rng.choice((2, 2, 3)))
            if held is None:
                continue
            done = await self.do(Put(held.key, self.value(), held.lease))
            self.notes.leases.append(held)
            if done is None:
                continue
            if done.is_known:
                await self._try(self._expect_attached(held))
            if self.rng.random() < 0.5:
                await self._try(self._revoke(held))
            else:
                await self._keep(held)

    async def churn_leases(self) -> None:
        """Grant leases, attach a key to each and revoke it, until cancelled.  Raises EtcdError."""
        for number in count(1):
            lease = self.number * 1000 + number
            held = LeasedKey(lease, int(HOUR), LEASED + b"%d" % lease)
            await self.rpc("Lease/LeaseGrant", ID=lease, TTL=held.ttl)
            await self.rpc("KV/Put", key=held.key, lease=lease)
            await self._expect_attached(held)
            await self._revoke(held)

    async def _expect_attached(self, held: LeasedKey) -> None:
        """Raises Violation: the lease exists, without the key whose put was acknowledged."""
        left = await self.rpc("Lease/LeaseTimeToLive", ID=held.lease, keys=True)
        if left.grantedTTL and list(left.keys) != [held.key]:
            raise StaleRead(f"TimeToLive of {held} reports the keys {left.keys}")

    async def _revoke(self, held: LeasedKey) -> None:
        """Raises Violation: the lease is reported or renewed after its revoke was acknowledged."""
        held.revoked = trio.current_time()
        await self.rpc("Lease/LeaseRevoke", ID=held.lease)
        await self._ask_for_revoked(held)

    async def expect_gone(self, held: LeasedKey) -> None:
        """Raises StaleRead if a server reports or renews this lease, which was revoked."""
        await self._try(self._ask_for_revoked(held))

    async def _ask_for_revoked(self, held: LeasedKey) -> None:
        if self.rng.random() < 0.5:
            if (await self.rpc("Lease/LeaseTimeToLive", ID=held.lease)).grantedTTL:
                raise StaleRead(f"{held} has a time to live after its revoke")
        elif await self.renew(held.lease) > 0:
            raise StaleRead(f"{held} is renewed after its revoke")

    async def _try(self, call: Awaitable[object]) -> bool:
        try:
            await call
        except EtcdError as error:
            self.notes.refused(error)
            await trio.sleep(RETRY_SECONDS)
            return False
        return True

    async def _keep(self, held: LeasedKey) -> None:
        for _ in range(self.rng.choice((0, 1, 1, 2, 3))):
            await trio.sleep(self.rng.uniform(0.1, held.ttl))
            if not await self._renew_and_check(held):
                return
        if self.rng.random() < 0.3:
            await self._try(self._revoke(held))

    async def renew_at_expiry(self) -> None:
        """Renew a lease when it has just expired.  Raises EarlyExpiry."""
        if held := await self._grant(0, 2):
            await trio.sleep(held.ttl)
            await self._renew_and_check(held)

    async def renew_after(self, seconds: float) -> LeasedKey | None:
        """Grant a lease of an hour, and renew it once.  Raises EarlyExpiry."""
        if held := await self._grant(0, int(HOUR)):
            await trio.sleep(seconds)
            await self._renew_and_check(held)
        return held

    async def _grant(self, number: int, ttl: int) -> LeasedKey | None:
        lease, asked = self.number * 1000 + number, trio.current_time()
        grant = etcdserverpb.LeaseGrantRequest(ID=lease, TTL=ttl).SerializeToString()
        if not await self._try(self.call("/etcdserverpb.Lease/LeaseGrant", grant)):
            return None
        return LeasedKey(lease, ttl, LEASED + b"%d" % lease, [(asked, trio.current_time())])

    async def _renew_and_check(self, held: LeasedKey) -> bool:
        """Return False if the lease is gone.  Raises EarlyExpiry."""
        asked = trio.current_time()
        try:
            ttl = await self.renew(held.lease)
        except EtcdError as error:
            self.notes.trace.note(self.name, f"cannot renew {held.lease}: {error}")
            return True
        if ttl > 0:
            held.renewed.append((asked, trio.current_time()))
            self.notes.trace.note(self.name, f"lease {held.lease} has {ttl} s")
            await self._try(self._expect_time_left(held))
        return ttl > 0

    async def _expect_time_left(self, held: LeasedKey) -> None:
        """Raises EarlyExpiry: the lease has less time than its last renewal has promised."""
        left = (await self.rpc("Lease/LeaseTimeToLive", ID=held.lease)).TTL
        promised = held.renewed[-1][0] + held.ttl - trio.current_time()
        if promised > 0 and left < int(promised):
            raise EarlyExpiry(f"{held} has {left} s left instead of {promised} s")

    async def renew(self, lease: int) -> int:
        """Renew a lease and return its TTL in seconds; 0: it is gone.  Raises EtcdError."""
        with _deadline(max(self.patience)):
            async with self.connection() as connection:
                return (await connection.first("Lease/LeaseKeepAlive", ID=lease)).TTL


@contextmanager
def _deadline(seconds: float) -> Iterator[None]:
    """Raises DeadlineExceeded if the block takes longer, or its stream is closed."""
    try:
        with trio.fail_after(seconds):
            yield
    except trio.TooSlowError, trio.BrokenResourceError:
        raise DeadlineExceeded from None


@asynccontextmanager
async def open_client(
    number: int,
    network: Network,
    servers: Sequence[Address],
    rng: random.Random,
    notes: ClientRecords,
    user: User | None = None,
    *,
    patient: bool = False,
) -> AsyncIterator[Client]:
    """A client of these servers.  A `patient` one gives up no call and no connection."""
    options = PATIENT if patient else _OPTIONS
    async with AsyncExitStack() as stack:
        channels = [
            await stack.enter_async_context(open_channel(network, address, rng, options=options))
            for address in servers
        ]
        client = Client(number, channels, rng, notes, user)
        if patient:
            client.patience = (HOUR,)
        yield client


def _found(response: etcdserverpb.RangeResponse) -> ReadResult:
    revision = response.header.revision
    if not response.kvs:
        return ReadResult(revision)
    kv = response.kvs[0]
    return ReadResult(revision, kv.value, kv.mod_revision, kv.version)


def _found_by(txn: etcdserverpb.TxnResponse) -> ReadResult:
    return _found(txn.responses[0].response_range)._replace(revision=txn.header.revision)


def _put(key: bytes, value: bytes) -> etcdserverpb.RequestOp:
    return etcdserverpb.RequestOp(request_put=etcdserverpb.PutRequest(key=key, value=value))


def _delivery(response: etcdserverpb.WatchResponse) -> Delivery:
    return Delivery(
        response.header.revision,
        tuple(event_of(event) for event in response.events),
        response.fragment,
        trio.current_time(),
        tuple(
            (event_of(event), event_of(mvccpb.Event(kv=event.prev_kv)))
            for event in response.events
            if event.HasField("prev_kv")
        ),
    )


def event_of(event: mvccpb.Event) -> Event:
    kv = event.kv
    if event.type == mvccpb.Event.DELETE:
        return Event(kv.mod_revision, kv.key, None)
    return Event(kv.mod_revision, kv.key, kv.value, kv.create_revision, kv.version, kv.lease)
