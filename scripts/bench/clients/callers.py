"""For `bench.py clients`: one Python client in a process of its own, which calls when told to.

    python scripts/bench/clients/callers.py NAME HOST:PORT

Each line of its input is a turn: an operation, a number of tasks, and seconds.  It responds with
the calls that it has made, and the seconds and CPU seconds that they took.  It uses only public
names of trioetcd, so that it can measure an earlier release.
"""

import asyncio
import queue
import sys
import threading
import time
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, nullcontext, suppress

KEY, WATCHED, VALUE = b"bench/key", b"bench/watched", b"v" * 100
GET, PUT, EVENT = "get", "put", "watch event"  # the last: a put, and the wait for its event


class Turn:
    """Calls for some seconds, as one line of the input asks."""

    def __init__(self, line: str) -> None:
        self.operation, tasks, seconds = line.split(",")
        self.tasks, self._seconds, self._calls = int(tasks), float(seconds), 0

    def __enter__(self) -> Turn:
        self._began, self._cpu_began = time.perf_counter(), time.process_time()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        took, cpu = time.perf_counter() - self._began, time.process_time() - self._cpu_began
        if kind is None:
            print(self._calls, took, cpu, flush=True)

    def __iter__(self) -> Iterator[None]:
        """Yield before each call."""
        while time.perf_counter() < self._began + self._seconds:
            yield
            self._calls += 1

    async def repeat(self, call: Callable[[], Awaitable[object]]) -> None:
        for _ in self:
            await call()


def turns() -> Iterator[Turn]:
    print("ready", flush=True)
    return map(Turn, sys.stdin)


def async_operations(client, events) -> dict[str, Callable[[], Awaitable[object]]]:
    """For our async clients, and for aetcd, whose methods have the same names."""

    async def put_and_wait() -> None:
        await client.put(WATCHED, VALUE)
        await anext(events)

    return {GET: lambda: client.get(KEY), PUT: lambda: client.put(KEY, VALUE), EVENT: put_and_wait}


async def serve_trio(opened: AbstractAsyncContextManager) -> None:
    import trio

    async with opened as client:
        await client.put(KEY, VALUE)
        for turn in turns():
            async with _watch_for(turn, client) as events:
                with turn:
                    async with trio.open_nursery() as nursery:
                        call = async_operations(client, events)[turn.operation]
                        for _ in range(turn.tasks):
                            nursery.start_soon(turn.repeat, call)


def _watch_for(turn: Turn, client):
    """A watch exists only in its own turn, or the other clients' events would pile up in it."""
    return client.watch(WATCHED) if turn.operation == EVENT else nullcontext()


async def _take_in_asyncio(turn: Turn, client, events) -> None:
    call = async_operations(client, events)[turn.operation]
    with turn:
        await asyncio.gather(*(turn.repeat(call) for _ in range(turn.tasks)))


def trio_client(address: str) -> None:
    import trio

    import trioetcd

    trio.run(serve_trio, trioetcd.open_client(address))


def embedded_client(_: str) -> None:
    import trio

    import trioetcd

    async def main() -> None:
        async with trioetcd.open_node() as node:
            await serve_trio(node.client())

    trio.run(main)


async def serve_asyncio(opened: AbstractAsyncContextManager) -> None:
    async with opened as client:
        await client.put(KEY, VALUE)
        for turn in turns():
            async with _watch_for(turn, client) as events:
                await _take_in_asyncio(turn, client, events)


def asyncio_client(address: str) -> None:
    import trioetcd.aio

    asyncio.run(serve_asyncio(trioetcd.aio.open_client(address)))


def asyncio_node_client(_: str) -> None:
    import trioetcd.aio

    async def main() -> None:
        async with trioetcd.aio.open_node() as node:
            await serve_asyncio(node.client())

    asyncio.run(main())


def aetcd_client(address: str) -> None:
    import aetcd

    async def main() -> None:
        host, _, port = address.rpartition(":")
        async with aetcd.Client(host=host, port=int(port)) as client:
            await client.put(KEY, VALUE)
            for turn in turns():
                watch = await client.watch(WATCHED) if turn.operation == EVENT else None
                await _take_in_asyncio(turn, client, watch and aiter(watch))
                if watch is not None:
                    await watch.cancel()

    asyncio.run(main())


def _take_blocking(turn: Turn, get: Callable, put: Callable, events: Iterator | None) -> None:
    operations = {
        GET: lambda: get(KEY),
        PUT: lambda: put(KEY, VALUE),
        EVENT: lambda: (put(WATCHED, VALUE), next(events)),
    }
    call = operations[turn.operation]
    with turn:
        for _ in turn:
            call()


def blocking_client(address: str) -> None:
    import trioetcd.blocking

    serve_blocking(trioetcd.blocking.open_client(address))


def blocking_node_client(_: str) -> None:
    import trioetcd.blocking

    with trioetcd.blocking.open_node() as node:
        serve_blocking(node.client())


def serve_blocking(opened: AbstractContextManager) -> None:
    with opened as client:
        client.put(KEY, VALUE)
        for turn in turns():
            with _watch_for(turn, client) as events:
                _take_blocking(turn, client.get, client.put, events)


def grpcio_client(address: str) -> None:
    """grpcio's blocking stubs, used as python-etcd3 does: a thread passes on a watch's events."""
    import grpc

    from trioetcd.wire.pb import etcdserverpb as pb

    def stub(kind: Callable, path: str, response: type) -> Callable:
        return kind(
            f"/etcdserverpb.{path}", lambda one: one.SerializeToString(), response.FromString
        )

    def get(key: bytes) -> bytes:
        return read(pb.RangeRequest(key=key)).kvs[0].value

    def put(key: bytes, value: bytes) -> object:
        return write(pb.PutRequest(key=key, value=value))

    def pass_on(responses: Iterator, events: queue.Queue) -> None:
        with suppress(grpc.RpcError):  # it was cancelled
            for response in responses:
                events.put(response)

    with grpc.insecure_channel(address) as channel:
        read = stub(channel.unary_unary, "KV/Range", pb.RangeResponse)
        write = stub(channel.unary_unary, "KV/Put", pb.PutResponse)
        watch = stub(channel.stream_stream, "Watch/Watch", pb.WatchResponse)
        put(KEY, VALUE)
        for turn in turns():
            if turn.operation != EVENT:
                _take_blocking(turn, get, put, None)
                continue
            responses = watch(iter([pb.WatchRequest(create_request={"key": WATCHED})]))
            events: queue.Queue = queue.Queue()
            threading.Thread(target=pass_on, args=(responses, events)).start()
            events.get()  # it is created
            _take_blocking(turn, get, put, iter(events.get, None))
            responses.cancel()


CALLERS: dict[str, Callable[[str], None]] = {
    "Trio": trio_client,
    "blocking": blocking_client,
    "asyncio": asyncio_client,
    "node.client()": embedded_client,
    "aio node": asyncio_node_client,
    "blocking node": blocking_node_client,
    "grpcio": grpcio_client,
    "aetcd": aetcd_client,
}

if __name__ == "__main__":
    CALLERS[sys.argv[1]](sys.argv[2])
