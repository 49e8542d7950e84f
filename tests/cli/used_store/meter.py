"""Counts what a command costs: the bytes that it receives, and the calls that it makes."""

from typing import NamedTuple

import trio

from tests.cli.ctl.terminal import URL
from trioetcd.cli.ctl.member_http import get_page
from trioetcd.cli.ctl.prometheus import parse
from trioetcd.wire.net.network import Address, Network, parse_url


class Cost(NamedTuple):
    bytes: int
    calls: int  # gRPC calls and connections, of which each HTTP request has its own


class Meter:
    """A network on which the default endpoint leads to the server at `url`."""

    def __init__(self, network: Network, url: str = URL) -> None:
        self._network = network
        self._server = parse_url(url)
        self.received = self._connections = 0
        self._last = Cost(0, 0)

    async def listen(self, address: Address):
        return await self._network.listen(address)

    async def connect(self, address: Address) -> trio.abc.Stream:
        self._connections += 1
        is_default = address == parse_url(URL)
        return _Counted(self, await self._network.connect(self._server if is_default else address))

    async def read(self) -> Cost:
        """The cost since the last reading."""
        page = await get_page(self._network, self._server, None, "/metrics", [])
        calls = int(sum(parse(page.text).values["grpc_server_started_total"].values()))
        last, self._last = self._last, Cost(self.received, calls + self._connections)
        return Cost(self._last.bytes - last.bytes, self._last.calls - last.calls)


class _Counted(trio.abc.Stream):
    def __init__(self, meter: Meter, stream: trio.abc.Stream) -> None:
        self._meter = meter
        self._stream = stream

    async def receive_some(self, max_bytes: int | None = None) -> bytes | bytearray:
        data = await self._stream.receive_some(max_bytes)
        self._meter.received += len(data)
        return data

    async def send_all(self, data: bytes | bytearray | memoryview) -> None:
        await self._stream.send_all(data)

    async def wait_send_all_might_not_block(self) -> None:
        await self._stream.wait_send_all_might_not_block()

    async def aclose(self) -> None:
        await self._stream.aclose()
