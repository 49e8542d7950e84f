"""`Sender` tells whether a peer reads."""

import trio
import trio.testing

from trioetcd.wire.net.streams import Sender


async def test_a_socket_counts_what_its_peer_has_received():
    """Its buffers take megabytes at once, and `send_all` hears of nothing for long."""
    async with trio.open_nursery() as nursery:
        [listener] = await trio.open_tcp_listeners(0, host="127.0.0.1")
        async with listener:
            peer = await trio.testing.open_stream_to_socket_listener(listener)
            ours = await listener.accept()
        async with peer, ours:
            sender = Sender(ours)
            nursery.start_soon(sender.send_all, bytes(64 << 20))
            await until_still(sender)
            for _ in range(3):
                before = sender.progress()
                left = 1 << 20
                while left > 0:
                    left -= len(await peer.receive_some(left))
                await until_still(sender)
                assert sender.progress() > before
            nursery.cancel_scope.cancel()


async def until_still(sender: Sender) -> None:
    with trio.fail_after(20):
        before = -1
        while (taken := sender.progress()) != before:
            before = taken
            await trio.sleep(0.2)


async def test_a_stream_without_a_count_is_sent_in_pieces():
    ours, theirs = trio.testing.lockstep_stream_pair()
    sender = Sender(ours)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(sender.send_all, bytes(20_000))
        received = 0
        counts = set()
        while received < 20_000:
            received += len(await theirs.receive_some(1000))
            counts.add(sender.progress())
    assert len(counts) > 3
