"""The tests' own network lets nothing through a partition, and everything else."""

import os
from functools import partial

import pytest
import trio

from tests.free_port import free_port
from tests.system.proxy import CUT, OPEN, Network

OTHER_DESTINATIONS = 20  # the kernel lists sockets in the order of a hash


async def connect(local_port: int, port: int) -> trio.SocketStream:
    socket = trio.socket.socket()
    socket.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_REUSEADDR, 1)
    await socket.bind(("127.0.0.1", local_port))
    await socket.connect(("127.0.0.1", port))
    return trio.SocketStream(socket)


@pytest.mark.parametrize(("rule", "received"), [(CUT, b""), (OPEN, b"hello")], ids=["cut", "open"])
async def test_a_rule_holds_while_another_process_uses_the_same_local_port(rule, received, nursery):
    """The kernel gives one local port to several sockets, if their destinations differ."""

    async def greet(stream: trio.SocketStream) -> None:
        await stream.send_all(b"hello")
        await trio.sleep_forever()

    proxy_port, local_port = free_port(), free_port()
    ports = [free_port() for _ in range(OTHER_DESTINATIONS)]
    for port in ports:
        await nursery.start(partial(trio.serve_tcp, greet, port, host="127.0.0.1"))
    network = Network({"m0": os.getpid()})
    await network.serve("m1", proxy_port, ports[0], nursery)
    network.set([("m0", "m1")], rule)
    others = [await connect(local_port, port) for port in ports]
    descriptors = [one.socket.fileno() for one in others]
    await nursery.start(partial(trio.run_process, ["sleep", "600"], pass_fds=descriptors))
    for one in others:
        await one.aclose()
    async with await connect(local_port, proxy_port) as stream:
        assert await stream.receive_some() == received
