"""For scripts/bench.py: how late watches receive changes when many keys were deleted at once."""

import random

import trio

from scripts.bench.beside import Place
from trioetcd.client.values import prefix_end
from trioetcd.wire.grpc.client.channel import Channel, open_channel
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.pb import etcdserverpb as pb

KEYS = 200_000
HEADLINE = (
    "a deletion of 200,000 keys: seconds until it is answered; from then on, until a watch on\n"
    "another key receives a put, and until one on the deleted keys has all events; sizes times {:g}"
)
GONE, OTHER = b"gone/", b"other"


class Watch:
    """Counts the events of a key, or of the keys up to `end`."""

    def __init__(self, key: bytes, expected: int, end: bytes = b"") -> None:
        self._key, self._end = key, end
        self._expected = expected
        self.created = trio.Event()
        self.told_at = 0.0  # when the last event came

    async def run(self, channel: Channel) -> None:
        request = pb.WatchRequest()
        request.create_request.key, request.create_request.range_end = self._key, self._end
        async with channel.stream("/etcdserverpb.Watch/Watch") as stream:
            await stream.send(request.SerializeToString())
            while self._expected:
                message = await stream.receive()
                if message is None:
                    raise SystemExit("a watch has ended")
                self._expected -= len(pb.WatchResponse.FromString(message).events)
                self.created.set()
        self.told_at = trio.current_time()


def measure_lag(name: str, port: int, scale: float) -> None:
    """Print one row."""
    place = Place(port, scale)
    keys = place.count(KEYS)
    place.fill(GONE, keys, 100)
    answered, on_another, on_deleted = trio.run(_delete, port, keys)
    print(f"{name:<12} {answered:6.2f} {on_another:6.2f} {on_deleted:6.2f}", flush=True)


async def _delete(port: int, keys: int) -> tuple[float, float, float]:
    end = prefix_end(GONE)
    watches = Watch(OTHER, 1), Watch(GONE, keys, end)
    deletion = pb.DeleteRangeRequest(key=GONE, range_end=end)
    put = pb.PutRequest(key=OTHER, value=b"v")
    address = Address("127.0.0.1", port)
    async with (
        open_channel(RealNetwork(), address, random.Random()) as channel,
        trio.open_nursery() as nursery,
    ):
        for watch in watches:
            nursery.start_soon(watch.run, channel)
            await watch.created.wait()
        began = trio.current_time()
        await channel.unary("/etcdserverpb.KV/DeleteRange", deletion.SerializeToString())
        answered = trio.current_time()
        await channel.unary("/etcdserverpb.KV/Put", put.SerializeToString())
    return (answered - began, *(watch.told_at - answered for watch in watches))
