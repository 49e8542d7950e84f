"""Servers that refuse valid tokens for a while, as members of Go's etcd do when they are behind."""

from contextlib import asynccontextmanager
from math import inf

import pytest
import trio

from tests.client.conftest import Outlet
from tests.seams import open_client, open_node
from trioetcd import NodeSettings
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.client import NotApplied, Retry
from trioetcd.server.api.pipeline.permissions import Permissions
from trioetcd.server.node.embedded_node import INSIDE, serve_clients
from trioetcd.wire.errors import AuthFailed, InvalidAuthToken, PermissionDenied
from trioetcd.wire.net.memory_network import MemoryNetwork

AUTHENTICATE = b"/etcdserverpb.Auth/Authenticate"


class Server:
    """Refuses each token for `lag` seconds from its first use, and all tokens until `until`."""

    def __init__(self, node, admin, outlet: Outlet) -> None:
        self.lag, self.until = 0.0, -inf
        self.watch_error = InvalidAuthToken
        self.admin = admin
        self._node, self._outlet, self._network = node, outlet, MemoryNetwork()
        self._first_use: dict[bytes, float] = {}

    @property
    def logins(self) -> int:
        return self._node.registry.methods[AUTHENTICATE].counts.started

    def client(self, user="root", **options):
        return open_client(INSIDE, network=self._network, user=user, password="pw", **options)

    def refuses(self, context) -> bool:
        now, [token] = trio.current_time(), context.metadata.get("token", [b""])
        first_use = self._first_use.setdefault(token, now)
        return bool(token) and now < max(first_use + self.lag, self.until)

    async def listen(self) -> None:
        await self._outlet.plug(lambda: serve_clients(self._node, INSIDE, network=self._network))

    async def restart(self, refusing_for: float) -> None:
        await self._outlet.unplug()
        self.until = trio.current_time() + refusing_for
        await self.listen()


@pytest.fixture
def open_server(monkeypatch):
    identify, require_read = Permissions.identify, Permissions.require_read

    @asynccontextmanager
    async def open_server():
        async with (
            open_node(NodeSettings(bcrypt_cost=4), password_worker=InlineExecutor()) as node,
            node.client(user="root", password="pw") as admin,
            Outlet() as outlet,
        ):
            for user in ("root", "stranger"):
                await admin.auth.add_user(user, "pw")
            await admin.auth.grant_role("root", "root")
            await admin.auth.enable()
            await admin.put("a", "0")
            server = Server(node, admin, outlet)
            [(_, own)] = await admin._endpoints.metadata()

            def check(context, error):
                if own not in context.metadata.get("token", ()) and server.refuses(context):
                    raise error

            def identify_late(self, context):
                check(context, InvalidAuthToken)
                return identify(self, context)

            def require_read_late(self, context, *keys):
                check(context, server.watch_error)
                return require_read(self, context, *keys)

            monkeypatch.setattr(Permissions, "identify", identify_late)
            monkeypatch.setattr(Permissions, "require_read", require_read_late)
            await server.listen()
            yield server

    return open_server


async def watch_once(client) -> None:
    async with client.watch("a", start_revision=1) as batches:
        await anext(batches)


async def read_snapshot(client) -> None:
    async with client.maintenance.snapshot() as chunks:
        assert await anext(chunks)


OPERATIONS = {
    "put": lambda client: client.put("a", "1"),
    "get": lambda client: client.get("a"),
    "renewal": lambda client: client.keep_alive_once(1),
    "watch": watch_once,
    "snapshot": read_snapshot,
}


@pytest.mark.quick(2)
@pytest.mark.parametrize("lag", [0.01, 0.5])
@pytest.mark.parametrize("operation", sorted(OPERATIONS.keys() - {"snapshot"}))
async def test_a_new_token_is_tried_until_the_member_knows_it(
    open_server, operation, lag, autojump_clock
):
    async with open_server() as server, server.client() as client:
        server.lag = lag
        await OPERATIONS[operation](client)
        assert (await server.admin.get("a")).version == 1 + (operation == "put")


@pytest.mark.slow
@pytest.mark.parametrize("operation", OPERATIONS)
async def test_without_a_timeout_the_refusal_is_raised_after_the_retries(
    open_server, operation, autojump_clock
):
    async with open_server() as server, server.client(retry=Retry(seconds=3)) as client:
        server.until, began, logins = inf, trio.current_time(), server.logins
        with pytest.raises(InvalidAuthToken):
            await OPERATIONS[operation](client)
        assert 3 <= trio.current_time() - began < 4.5
        assert server.logins - logins <= 10


@pytest.mark.slow
async def test_a_call_with_a_timeout_tries_for_that_long(open_server, autojump_clock):
    async with open_server() as server, server.client(timeout=20) as client:
        server.until = trio.current_time() + 35
        with pytest.raises(NotApplied):
            await client.put("a", "1")
        await client.put("a", "2")
        assert trio.current_time() >= server.until


@pytest.mark.slow
@pytest.mark.parametrize("watch_error", [InvalidAuthToken, PermissionDenied])
async def test_watches_caches_and_renewals_outlast_any_refusals(
    open_server, watch_error, autojump_clock
):
    async with (
        open_server() as server,
        server.client() as client,
        client.cache("") as cache,
        client.watch("a") as batches,
        client.lease(ttl=90) as lease,
    ):
        server.watch_error, server.lag = watch_error, 0.01
        await server.restart(refusing_for=60)
        written = await server.admin.put("a", "1")
        assert (await anext(batches)).events[0].text == "1"
        await cache.wait_revision(written.revision)
        await trio.sleep(60)
        assert (cache.text("a"), lease.is_lost) == ("1", False)


async def test_a_wrong_password_ends_a_running_watch_at_once(open_server, autojump_clock):
    async with open_server() as server, server.client() as client, client.watch("a") as batches:
        await server.admin.auth.change_password("root", "other")
        await server.restart(refusing_for=0)
        with trio.fail_after(1), pytest.raises(AuthFailed):
            await anext(batches)


async def test_a_missing_permission_ends_a_patient_watch_at_once(open_server, autojump_clock):
    async with open_server() as server, server.client("stranger") as client:
        with trio.fail_after(0.01), pytest.raises(PermissionDenied):
            await client.watch("a").once()
