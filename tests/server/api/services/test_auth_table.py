"""Every RPC, called by everybody: who is let in, who is not, and in which words."""

from collections.abc import AsyncIterator

import pytest
import trio
from google.protobuf.message import Message

from tests.seams import open_node
from tests.server.api.authentic import enable, log_in, with_token
from tests.server.api.services.auth_table import ALLOWED, CALLERS, KEY, LEASE, REFUSALS, TABLE, pb
from tests.server.api.streams import FakeStream
from tests.server.node.caller import Caller
from trioetcd.actors.kernel import InlineExecutor
from trioetcd.server.api.pipeline.permissions import RULES
from trioetcd.server.config.node_settings import NodeSettings, SimpleTokenSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.errors import (
    EtcdError,
)
from trioetcd.wire.grpc.server.service import Context
from trioetcd.wire.net.network import Peer

TOKEN_SECONDS = 20.0  # less than the lease lives
PATIENCE = 3.0  # seconds of Trio's clock until a stream that says nothing is taken for let in


@pytest.fixture
async def node() -> AsyncIterator[RunningNode]:
    settings = NodeSettings(bcrypt_cost=4, tokens=SimpleTokenSettings(TOKEN_SECONDS))
    async with open_node(settings, password_worker=InlineExecutor()) as node:
        yield node


async def test_every_rpc_has_a_row_and_a_rule(node: RunningNode):
    registered = {path.decode() for path in node.registry.methods}
    assert registered <= set(RULES)
    assert {path[1:] for path in registered} <= set(TABLE)


@pytest.mark.quick("bob")
@pytest.mark.parametrize("who", CALLERS)
@pytest.mark.parametrize("name", sorted(TABLE))
async def test_each_rpc_admits_the_expected_users(
    node: RunningNode, name: str, who: str, autojump_clock
):
    path = "/" + name
    if path.encode() not in node.registry.methods:
        return  # a service that this build does not have
    open_to_all = Caller(node)
    await open_to_all.call(
        "/etcdserverpb.Lease/LeaseGrant",
        pb.LeaseGrantRequest(ID=LEASE, TTL=60),
        pb.LeaseGrantResponse,
    )
    await open_to_all.put(KEY, lease=LEASE)
    await enable(open_to_all)
    caller = await caller_of(node, who)
    row = TABLE[name]
    assert await refusal(node, path, row.request, caller) == row.outcome[who]


async def caller_of(node: RunningNode, who: str) -> Caller:
    match who:
        case "no token":
            return Caller(node)
        case "bad token":
            return with_token(node, "abcdefghijklmnop.1")
        case "expired token":
            caller = await log_in(node, "root")
            await trio.sleep(TOKEN_SECONDS)
            return caller
        case _:
            return await log_in(node, who)


async def refusal(node: RunningNode, path: str, request: Message, caller: Caller) -> str:
    """The words in which the caller is not let in; empty if he is, whatever comes of the call."""
    method = node.registry.methods[path.encode()]
    words = ""
    if method.stream is None:
        answer = await caller.call(path, request, _Any)
        words = answer if isinstance(answer, str) else ""
    else:
        stream = FakeStream()
        stream.context = Context(path, caller.metadata, Peer())
        stream.ask(request.SerializeToString())
        try:
            with trio.move_on_after(PATIENCE):
                await method.stream(stream)
        except EtcdError as error:
            words = str(error)
        if path.endswith("/Watch") and stream.waiting and not words:
            response = pb.WatchResponse.FromString(await stream.read())
            words = response.cancel_reason.rpartition("desc = ")[2]
    return words if words in REFUSALS else ALLOWED


class _Any:
    """Takes any response for one."""

    @staticmethod
    def FromString(data: bytes) -> bytes:
        return data
