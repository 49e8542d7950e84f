"""The Watch service between a client's stream and the hub."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from tests.actors.watch.member import Member
from tests.actors.watch.world import shown
from tests.server.api.streams import FakeStream
from tests.wire.hostile.peer import EchoServer, attacked, data, headers, message
from trioetcd.actors.auth.permissions import ALL_KEYS
from trioetcd.actors.auth.tokens import Principal
from trioetcd.actors.watch.encoding import go_error_text
from trioetcd.server.api.pipeline.clients import Clients
from trioetcd.server.api.services.watch import BATCH_REQUESTS, UNSENT_BYTES, WatchService
from trioetcd.wire.errors import (
    AuthOldRevision,
    Canceled,
    EtcdError,
    InvalidAuthToken,
    PermissionDenied,
    Stopped,
    UserEmpty,
)
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.pb import etcdserverpb


class Client:
    def __init__(self, *, reading: bool = True) -> None:
        self.stream = FakeStream(reading=reading)
        self.ended: EtcdError | None = None

    def create(self, key: bytes = b"", **fields: object) -> None:
        request = etcdserverpb.WatchCreateRequest(key=key, **fields)
        self.ask(etcdserverpb.WatchRequest(create_request=request))

    def cancel(self, watch_id: int) -> None:
        request = etcdserverpb.WatchCancelRequest(watch_id=watch_id)
        self.ask(etcdserverpb.WatchRequest(cancel_request=request))

    def progress(self) -> None:
        request = etcdserverpb.WatchProgressRequest()
        self.ask(etcdserverpb.WatchRequest(progress_request=request))

    def ask(self, request: etcdserverpb.WatchRequest) -> None:
        self.stream.ask(request.SerializeToString())

    async def response(self) -> etcdserverpb.WatchResponse:
        return etcdserverpb.WatchResponse.FromString(await self.stream.read())

    async def lines(self, count: int) -> list[str]:
        return [shown(await self.response()) for _ in range(count)]


class Access:
    """Stands for `Permissions`, its auth store and `Reads`."""

    def __init__(self, *, enabled: bool = False) -> None:
        self.auth = SimpleNamespace(
            enabled=enabled, require_read=self._check, readable=lambda _: ALL_KEYS
        )
        self.clients = Clients(lambda _: "")
        self.forbidden = {b"secret"}
        self.asked: set[tuple[bytes, bytes]] = set()
        self.is_lagging_leader = False

    def _check(self, user: Principal, key: bytes, range_end: bytes) -> None:
        self.asked.add((key, range_end))
        if key in self.forbidden:
            raise PermissionDenied

    def identify(self, context: Context) -> Principal:
        return Principal("the only user", 1)

    def certified_name(self, context: Context) -> str:
        return ""

    async def require_read(self, context: Context, key: bytes, range_end: bytes) -> Principal:
        self._check(user := self.identify(context), key, range_end)
        return user

    async def leader_applied(self) -> None:
        if self.is_lagging_leader:
            await trio.sleep(10)


@asynccontextmanager
async def watching(
    member: Member, client: Client, access: Access | None = None
) -> AsyncIterator[trio.CancelScope]:
    """A client's call, as long as the block runs."""
    access = access or Access()

    async def call() -> None:
        try:
            service = WatchService(member.hub, access, access)
            await service.watch(client.stream)
        except EtcdError as error:
            client.ended = error

    async with trio.open_nursery() as nursery:
        nursery.start_soon(call)
        yield nursery.cancel_scope
        nursery.cancel_scope.cancel()


@pytest.fixture
def member() -> Member:
    return Member()


async def test_a_stream_from_creation_to_cancellation(member, autojump_clock):
    client = Client()
    async with member.running(), watching(member, client):
        client.create(b"a")
        client.create(b"b", watch_id=7)
        assert await client.lines(2) == ["1 #0 created", "1 #7 created"]
        member.put(b"a")
        assert await client.lines(1) == ["2 #0 +a=v@2"]
        client.progress()
        client.cancel(0)
        client.cancel(99)
        client.progress()
        assert await client.lines(3) == ["2 #-1", "2 #0 canceled", "2 #-1"]


async def test_a_request_without_content_is_ignored(member, autojump_clock):
    client = Client()
    async with member.running(), watching(member, client):
        client.stream.ask(b"")
        client.create(b"a")
        assert await client.lines(1) == ["1 #0 created"]


async def test_watches_continue_after_a_half_close(member, autojump_clock):
    client = Client()
    async with member.running(), watching(member, client):
        client.create(b"a")
        client.stream.ask(None)
        assert await client.lines(1) == ["1 #0 created"]
        await trio.sleep(1000)
        member.put(b"a")
        assert await client.lines(1) == ["2 #0 +a=v@2"]


async def test_bytes_that_are_no_request_end_the_stream(member, autojump_clock):
    client = Client()
    async with member.running(), watching(member, client):
        client.stream.ask(b"\xff\xff")
        await trio.testing.wait_all_tasks_blocked()
        assert str(client.ended).startswith("grpc: failed to unmarshal the received message: ")


async def test_a_disconnect_cancels_the_clients_watches(member, autojump_clock):
    client = Client()
    async with member.running() as hub:
        async with watching(member, client):
            client.create(b"a")
            await client.lines(1)
            assert hub.watches is not None
            assert hub.watches.watchers == 1
        await trio.testing.wait_all_tasks_blocked()
        assert hub.watches.watchers == 0
        assert hub.watches.streams == {}


async def test_streams_end_as_stopped_when_the_hub_does(member, autojump_clock):
    first, second = Client(), Client()
    async with watching(member, first), watching(member, second):
        async with member.running():
            first.create(b"a")
            await first.lines(1)
        await trio.testing.wait_all_tasks_blocked()
        assert isinstance(first.ended, Stopped)
        second.create(b"a")
        await trio.testing.wait_all_tasks_blocked()
        assert isinstance(second.ended, Stopped)


async def test_a_client_that_does_not_read_holds_a_bounded_amount_and_loses_nothing(
    member, autojump_clock
):
    slow, quick = Client(reading=False), Client()
    async with member.running(), watching(member, slow), watching(member, quick):
        for client in (slow, quick):
            client.create(b"a")
        assert await quick.lines(1)
        for number in range(100):
            member.put((b"a", b"%06d" % number + b"x" * 100_000))
            response = await quick.response()
            assert len(response.events) == 1
        assert slow.stream.peak < UNSENT_BYTES + 200_000
        assert (await slow.response()).created
        values: list[bytes] = []
        while len(values) < 100:
            values += [event.kv.value[:6] for event in (await slow.response()).events]
        assert values == [b"%06d" % number for number in range(100)]


@pytest.mark.slow
async def test_a_client_that_asks_and_does_not_read_is_asked_to_wait(member, autojump_clock):
    client = Client(reading=False)
    async with member.running() as hub, watching(member, client):
        client.create(b"a", range_end=b"b")
        await trio.testing.wait_all_tasks_blocked()
        member.put((b"a", b"x" * 1_000_000), (b"a", b"x" * 1_000_000))
        await trio.testing.wait_all_tasks_blocked()
        for _ in range(1000):
            client.create(b"b")
        await trio.testing.wait_all_tasks_blocked()
        assert hub.watches is not None
        assert hub.watches.watchers == 1
        got = 0
        while got < 1001:
            got += (await client.response()).created
        assert hub.watches.watchers == 1001


async def test_a_watch_without_permission_is_rejected_in_request_order(member, autojump_clock):
    client, access = Client(), Access(enabled=True)
    async with member.running(), watching(member, client, access):
        client.create(b"a")
        client.create(b"secret", watch_id=5)
        client.create(b"", range_end=b"\0")
        assert await client.lines(3) == [
            "1 #0 created",
            "1 #-1 created canceled rpc error: code = PermissionDenied desc = "
            "etcdserver: permission denied",
            "1 #1 created",
        ]
        assert access.asked == {(b"a", b""), (b"secret", b""), (b"\0", b"\0")}


async def test_a_watch_waits_for_permissions_that_the_leader_has_committed(member, autojump_clock):
    client, access = Client(), Access(enabled=True)
    access.is_lagging_leader = True
    async with member.running(), watching(member, client, access):
        client.create(b"a")
        client.create(b"secret")
        await trio.sleep(5)
        access.forbidden, access.is_lagging_leader = {b"a"}, False
        assert [(await client.response()).canceled for _ in range(2)] == [True, False]


@pytest.mark.quick(2)
@pytest.mark.parametrize(("streams", "each"), [(1, 3 * BATCH_REQUESTS), (2 * BATCH_REQUESTS, 2)])
@pytest.mark.parametrize("inbox_calls", [1, 256])
async def test_bursts_on_a_connection_are_answered_in_order(
    autojump_clock, monkeypatch, streams: int, each: int, inbox_calls: int
):
    monkeypatch.setattr("trioetcd.actors.watch.actor.INBOX_CALLS", inbox_calls)
    member, access, server = Member(), Access(), EchoServer()
    WatchService(member.hub, access, access).register(server.registry)
    ids, numbers = range(1, 2 * streams, 2), range(1, each + 1)
    creations = [etcdserverpb.WatchRequest(create_request={"watch_id": one}) for one in numbers]
    burst = b"".join(message(request.SerializeToString()) for request in creations)
    async with member.running() as hub, attacked(server) as peer:
        await peer.hello()
        await peer.send(b"".join(headers(one, "/etcdserverpb.Watch/Watch") for one in ids))
        await trio.testing.wait_all_tasks_blocked()
        await peer.send(b"".join(data(one, burst, end=False) for one in ids))
        await trio.testing.wait_all_tasks_blocked()
        created = [list(stream.watchers) for stream in hub.watches.streams.values()]
        assert created == [list(numbers)] * streams


@pytest.mark.parametrize(
    ("error", "words"),
    [
        (UserEmpty(), "rpc error: code = InvalidArgument desc = etcdserver: user name is empty"),
        (
            InvalidAuthToken(),
            "rpc error: code = Unauthenticated desc = etcdserver: invalid auth token",
        ),
        (
            AuthOldRevision(),
            "rpc error: code = InvalidArgument desc = etcdserver: revision of auth store is old",
        ),
        (Canceled(), "rpc error: code = Canceled desc = context canceled"),
    ],
)
def test_cancel_reasons_are_formatted_as_in_go(error, words):
    assert go_error_text(error) == words


@pytest.mark.parametrize("revision", [-1, -2, -(1 << 63)])
async def test_a_negative_start_revision_is_rejected_as_by_3_6(member, autojump_clock, revision):
    client = Client()
    async with member.running(), watching(member, client):
        client.create(b"a", start_revision=revision, watch_id=7)
        response = await client.response()
        response.ClearField("header")
        assert response == etcdserverpb.WatchResponse(
            watch_id=-1,
            created=True,
            canceled=True,
            cancel_reason="etcdserver: mvcc: required revision has been compacted",
        )
        client.create(b"a", watch_id=7)
        assert not (await client.response()).canceled
