"""A simulated cluster with a proxy in front of it, and clients that neither retry nor resume."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from unittest.mock import patch

import trio

from trioetcd.actors.auth.tokens import JWTSettings
from trioetcd.grpc_proxy.server import Proxy, ProxySettings, open_proxy
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.testing import simulation
from trioetcd.wire.grpc.client.calls import ClientStreamingCall
from trioetcd.wire.grpc.client.channel import Channel, ChannelOptions
from trioetcd.wire.http import not_found
from trioetcd.wire.http2.headers import Headers
from trioetcd.wire.net.network import Address
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb.pool import POOL, find
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.support.tasks import background_tasks

PORT = 2379
WATCH, KEEP_ALIVE = "/etcdserverpb.Watch/Watch", "/etcdserverpb.Lease/LeaseKeepAlive"
IDENTIFY = b"/monitorpb.Monitor/Identify"
NOTIFY_SECONDS = 3.0  # between a member's progress notifications


class StrictLog(NullLog):
    def __init__(self) -> None:
        self.errors: list[object] = []

    def error(self, message: str, **fields: object) -> None:
        self.errors.append((message, fields))


class World:
    proxy: Proxy

    def __init__(self, cluster: simulation.SimulatedCluster, nursery: trio.Nursery) -> None:
        self.cluster, self.nursery, self.rng = cluster, nursery, cluster.rng
        self.log = StrictLog()

    def host(self, name: str):
        self.cluster._clients[name] = None
        return self.cluster._network.host(name)

    @asynccontextmanager
    async def open_proxy(self, name: str, **settings) -> AsyncIterator[Proxy]:
        settings.setdefault("endpoints", [Address(one, PORT) for one in self.cluster.names])
        given, host = ProxySettings(name=name, **settings), self.host(name)
        async with open_proxy(given, host, None, not_found, self.rng, self.log) as proxy:
            await proxy.serve(await host.listen(Address(name, PORT)), None, trio.current_time)
            yield proxy

    @property
    def current(self) -> str:
        """The member that the proxy uses."""
        return self.proxy.upstream.current.channel.address.host

    @property
    def nodes(self) -> list:
        return [member.node for member in self.cluster._members.values() if member.node]

    @property
    def member_watchers(self) -> int:
        return sum(node.parts.hub.watches.watchers for node in self.nodes)

    def member_streams(self, path: str) -> int:
        counts = [node.registry.methods[path.encode()].counts for node in self.nodes]
        return sum(one.started - sum(one.handled.values()) for one in counts)

    def caller(self, target: str = "proxy", metadata: Headers = ()) -> Caller:
        channel = Channel(self.host("app"), Address(target, PORT), self.rng, None, ChannelOptions())
        self.nursery.start_soon(channel.run)
        return Caller(channel, metadata)

    async def login(self, user: str) -> Caller:
        caller = self.caller()
        response = await caller.call("Auth.Authenticate", name=user, password=user)
        caller.metadata = ((b"token", response.token.encode()),)
        return caller

    async def enable_auth(self, **ranges: tuple[bytes, bytes]) -> Caller:
        """Add users, each with a role of the same name for one range; return root."""
        call = self.caller().call
        for name in ("root", *ranges):
            await call("Auth.UserAdd", name=name, password=name)
            await call("Auth.RoleAdd", name=name)
            await call("Auth.UserGrantRole", user=name, role=name)
        for name, (key, end) in ranges.items():
            permission = {"permType": "READWRITE", "key": key, "range_end": end}
            await call("Auth.RoleGrantPermission", name=name, perm=permission)
        await call("Auth.AuthEnable")
        return await self.login("root")


class Caller:
    def __init__(self, channel: Channel, metadata: Headers) -> None:
        self.channel, self.metadata = channel, metadata

    async def call(self, method: str, /, **fields):
        """Call `Service.Method` of etcdserverpb, or `package.Service.Method`."""
        service, _, name = method.rpartition(".")
        service = service if "." in service else f"etcdserverpb.{service}"
        found = POOL.FindServiceByName(service).methods_by_name[name]
        request, response = (
            find(*kind.full_name.rsplit(".", 1)) for kind in (found.input_type, found.output_type)
        )
        path, data = f"/{service}/{name}", request(**fields).SerializeToString()
        if not found.server_streaming:
            return response.FromString(await self.channel.unary(path, data, metadata=self.metadata))
        async with await self.open(path) as stream:  # for its first response
            await stream.send(data)
            stream.done_sending()
            return response.FromString(await stream.receive())

    async def open(self, path: str) -> ClientStreamingCall:
        return await self.channel.open_stream(path, metadata=self.metadata)

    async def watch(self, **fields) -> tuple[ClientStreamingCall, pb.WatchResponse]:
        """A new stream with one watch, and the response to its creation."""
        stream = await self.open(WATCH)
        try:
            await stream.send(pb.WatchRequest(create_request=fields).SerializeToString())
            return stream, await receive(stream)
        except BaseException:
            stream.cancel()
            raise


async def receive(stream: ClientStreamingCall) -> pb.WatchResponse:
    return pb.WatchResponse.FromString(await stream.receive())


def run(
    program: Callable[[World], Awaitable[None]], *, seed: int = 0, members: int = 3, **settings
) -> None:
    async def main(cluster: simulation.SimulatedCluster) -> None:
        async with background_tasks() as nursery:
            world = World(cluster, nursery)
            async with world.open_proxy("proxy", **settings) as world.proxy:
                with trio.fail_after(200):
                    await trio.sleep(1)
                    await program(world)
            assert not world.log.errors, world.log.errors

    tokens = JWTSettings("HS256", private_key=bytes(32))  # a restart would lose simple tokens
    quick = partial(
        NodeSettings, tokens=tokens, bcrypt_cost=4, watch_progress_interval=NOTIFY_SECONDS
    )
    with patch.object(simulation, "NodeSettings", quick):
        simulation.simulate(main, seed=seed, members=members)


def simulated(**options):
    """Turn `async def test(world)` into a test; the options are those of `run`."""

    def decorate(program):
        def test():
            run(program, **options)

        return test

    return decorate
