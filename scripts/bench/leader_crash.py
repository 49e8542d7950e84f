"""Measure how long writes pause when the leader's process is killed, beside etcd.

    TRIOETCD_EXTRA_ETCD=/path/to/etcd python scripts/bench/leader_crash.py --members 3 5

After the kill, a put begins every 5 ms at each surviving member.  The pause ends with the first
acknowledgement of such a put.  The members reach each other directly: behind a relay, as with the
imitated distances of other benchmarks, the election timeout would apply.
"""

import argparse
import random
import sys
from contextlib import AsyncExitStack, suppress
from dataclasses import replace
from pathlib import Path
from statistics import median

import trio

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from scripts.bench.servers import Server, add_server_options, compared, scratch_directory
from scripts.bench.tls import security
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.grpc.client.channel import Channel, open_channel
from trioetcd.wire.net.network import RealNetwork, parse_url
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.tasks import background_tasks

PUT = "/etcdserverpb.KV/Put", etcdserverpb.PutRequest(key=b"key", value=b"v").SerializeToString()
PUT_SECONDS = 0.005  # between two puts at one member
SETTLE_SECONDS = 2.5  # before each kill
PATIENCE = 30.0  # seconds for an election


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    add_server_options(parser)
    parser.add_argument("--members", type=int, nargs="+", default=[3])
    parser.add_argument("--rounds", type=int, default=20)
    parser.add_argument("--writers", type=int, default=0, help="at each follower, at full speed")
    parser.add_argument("--peer-tls", action="store_true")
    options = parser.parse_args()
    with scratch_directory(options.directory) as directory:
        scratch = Path(directory)
        commands = compared(options, scratch)
        files = replace(security("all" if options.peer_tls else "", scratch), clients=False)
        print(f"{'pause in ms':12}{'members':>8}{'median':>8}{'9 of 10':>8}{'worst':>8}")
        for members in options.members:
            for name, command in commands.items():
                home = scratch / f"{name}-{members}"
                home.mkdir()
                pauses = sorted(measure(Server(name, command, home, members, files), options))
                figures = median(pauses), pauses[(9 * len(pauses) - 1) // 10], pauses[-1]
                row = "".join(f"{1000 * one:8.0f}" for one in figures)
                print(f"{name:12}{members:8}{row}", flush=True)


def measure(server: Server, options: argparse.Namespace) -> list[float]:
    pauses = []
    try:
        server.start()
        for _ in range(options.rounds):
            leader = server.find_leader()
            pauses.append(trio.run(pause_after_kill, server, leader, options.writers))
            server.restart_member(leader)
    finally:
        server.forget()
    return pauses


async def pause_after_kill(server: Server, leader: int, writers: int) -> float:
    acknowledged = trio.Event()

    async def put(channel: Channel) -> None:
        with suppress(EtcdError):
            await channel.unary(*PUT)
            acknowledged.set()

    async with AsyncExitStack() as stack:
        followers = []
        for address in server.addresses[:leader] + server.addresses[leader + 1 :]:
            opening = open_channel(RealNetwork(), parse_url(f"http://{address}"), random.Random())
            followers.append(await stack.enter_async_context(opening))
            await followers[-1].unary(*PUT)
        nursery = await stack.enter_async_context(background_tasks())
        for channel in followers * writers:
            nursery.start_soon(keep_writing, channel)
        await trio.sleep(SETTLE_SECONDS)
        server.processes[leader].kill()
        began = trio.current_time()
        with trio.fail_after(PATIENCE):
            while not acknowledged.is_set():
                for channel in followers:
                    nursery.start_soon(put, channel)
                with trio.move_on_after(PUT_SECONDS):
                    await acknowledged.wait()
        return trio.current_time() - began


async def keep_writing(channel: Channel) -> None:
    while True:
        with suppress(EtcdError):
            await channel.unary(*PUT)


if __name__ == "__main__":
    main()
