"""Ctrl-C comes at any instant; the program is told where it waits, and the client ends in order."""

import signal

import pytest
import trio

from tests.client.conftest import in_process, over_http2
from tests.seams import open_node
from tests.wire.grpc.client.scripted import METHOD, scene
from trioetcd.wire.grpc.client.connection import ChannelConnection
from trioetcd.wire.grpc.local.connection import LocalConnection
from trioetcd.wire.http2.client_connection import ClientConnection


def interrupt_after(monkeypatch: pytest.MonkeyPatch, owner: type, name: str) -> None:
    """When this method is called next."""
    step = getattr(owner, name)

    def interrupted(*given):
        monkeypatch.undo()
        step(*given)
        signal.raise_signal(signal.SIGINT)

    monkeypatch.setattr(owner, name, interrupted)


@pytest.mark.parametrize(
    ("opened", "owner", "name"),
    [
        (over_http2, ChannelConnection, "open"),
        (over_http2, ClientConnection, "receive"),
        (in_process, LocalConnection, "answer"),
    ],
)
def test_a_client_that_is_interrupted_at_work_says_so(opened, owner, name, monkeypatch):
    """And not that its connection was closed; nor does Trio's scheduler break."""

    async def main() -> None:
        async with open_node() as node, opened(node) as client:
            await client.put("a", "1")
            interrupt_after(monkeypatch, owner, name)
            while True:
                await client.put("a", "2")

    with pytest.raises(KeyboardInterrupt):
        trio.run(main)


def test_so_does_a_channel(monkeypatch):
    async def main() -> None:
        async with scene() as play:
            play.nursery.start_soon(play.server.accept)
            interrupt_after(monkeypatch, ChannelConnection, "open")
            await play.channel.unary(METHOD, b"")

    with pytest.RaisesGroup(KeyboardInterrupt, flatten_subgroups=True):
        trio.run(main)
