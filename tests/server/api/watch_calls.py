"""Streaming calls on a node's services, with a caller's token or certificate."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from tests.actors.watch.world import shown
from tests.server.node.caller import Caller
from trioetcd.actors.watch.encoding import DENIED
from trioetcd.wire.grpc.local.stream import BufferedStream
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.support.tasks import background_tasks

WATCH = "/etcdserverpb.Watch/Watch"
CANCELED = f"#0 canceled {DENIED}"


class Call(BufferedStream):
    def watch(self, key: bytes = b"a", count: int = 1, **fields) -> None:
        request = pb.WatchRequest(create_request={"key": key, **fields})
        self.add_requests([request.SerializeToString()] * count)

    async def messages(self) -> list[bytes]:
        """All that arrives until nothing has for a second."""
        found = []
        with trio.move_on_after(1) as quiet:
            while (message := await self.next()) is not None:
                found.append(message)
                quiet.deadline = trio.current_time() + 1
        return found

    async def lines(self) -> list[str]:
        """The responses, without their revisions."""
        responses = map(pb.WatchResponse.FromString, await self.messages())
        return [shown(response).partition(" ")[2] for response in responses]


@asynccontextmanager
async def calling(
    caller: Caller, path: str = WATCH, agent: bytes = b"trioetcd"
) -> AsyncIterator[Call]:
    call = Call(Context(path, {"user-agent": (agent,), **caller.metadata}, caller.peer))
    async with background_tasks() as nursery:
        nursery.start_soon(call.serve, caller.node.registry.methods[path.encode()])
        yield call


@asynccontextmanager
async def watching(caller: Caller, key: bytes = b"a", **fields) -> AsyncIterator[Call]:
    async with calling(caller) as call:
        call.watch(key, **fields)
        assert await call.lines() == ["#0 created"]
        yield call
