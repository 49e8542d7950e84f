"""Measure the share of calls that fail while one of three members does not serve.

    python scripts/bench/clients/failover.py --member trioetcd --role leader

The Python client, trioetcd's gRPC proxy and Go's proxy all have the three members as endpoints, and
meet the same fault at the same time.  It strikes the member that trioetcd's proxy uses.  Puts and
gets alternate at a fixed rate, however long earlier calls take, and the proxies' callers never
retry.  The hung disk needs strace, and the permission to attach it.
"""

import argparse
import logging
import random
import signal
import sys
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, suppress
from functools import partial
from pathlib import Path

import trio

sys.path.insert(0, str(Path(__file__).resolve().parents[3]))

from tests.grpc_proxy.world import Caller
from tests.interop.processes import GO, KINDS
from tests.interop.proxy_process import running_proxy
from tests.system.cluster import Cluster, Member, cluster_of
from tests.system.proxy import LOST
from trioetcd import EtcdError, open_client
from trioetcd.wire.grpc.client.channel import open_channel
from trioetcd.wire.net.network import Address, RealNetwork
from trioetcd.wire.support.fan_out import ask_all
from trioetcd.wire.support.tasks import background_tasks

FAULTS = "kill", "freeze", "partition", "hung-disk"
CALLS_PER_SECOND = 20
type Call = Callable[[], Awaitable[object]]


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--faults", nargs="+", choices=FAULTS, default=FAULTS)
    parser.add_argument("--go", choices=GO, default=KINDS[-1], help="whose proxy to compare with")
    parser.add_argument("--member", choices=KINDS, default=KINDS[0])
    parser.add_argument("--role", choices=("follower", "leader"), default="follower")
    parser.add_argument("--seconds", type=float, default=30, help="of each fault")
    parser.add_argument("--timeout", type=float, default=2, help="of each call, in seconds")
    options = parser.parse_args()
    logging.disable(logging.WARNING)
    print(f"failed calls while a {options.role} of {options.member} does not serve")
    print(f"{'':10}{'client':>12}{'proxy':>12}{options.go:>12}")
    for fault in options.faults:
        with tempfile.TemporaryDirectory() as home:
            shares = trio.run(measure, fault, options, Path(home))
        print(f"{fault:10}" + "".join(f"{share:12.1%}" for share in shares), flush=True)


async def measure(fault: str, options: argparse.Namespace, home: Path) -> list[float]:
    async with cluster_of(options.member, home) as cluster, AsyncExitStack() as stack:
        addresses = [str(one.address) for one in cluster.running]
        client = await stack.enter_async_context(open_client(*addresses))
        proxies = [await open_caller(one, addresses, home, stack) for one in (KINDS[0], options.go)]
        loads = [(partial(client.put, "a", ""), partial(client.get, "a"))]
        loads += [
            (partial(one.call, "KV.Put", key=b"a"), partial(one.call, "KV.Range", key=b"a"))
            for one in proxies
        ]
        await ask_all(loads, partial(failed_share, 2, options.timeout))  # opens all connections
        sick = await member_behind(proxies[0], cluster)
        well = next(one for one in cluster.running if one is not sick)
        await cluster.move_leader(sick if options.role == "leader" else well)
        if await member_behind(proxies[0], cluster) is not sick:
            raise SystemExit("the proxy has changed its member before the fault")
        async with background_tasks(partial(strike, fault, sick, cluster)):
            shares = await ask_all(loads, partial(failed_share, options.seconds, options.timeout))
        return [shares[load] for load in loads]


async def open_caller(kind: str, members: list[str], home: Path, stack: AsyncExitStack) -> Caller:
    manager = running_proxy(home, f"--endpoints={','.join(members)}", kind=kind)
    proxy = await trio.to_thread.run_sync(stack.enter_context, manager)
    channel = open_channel(RealNetwork(), Address("127.0.0.1", proxy.client_port), random.Random())
    return Caller(await stack.enter_async_context(channel), ())


async def member_behind(proxy: Caller, cluster: Cluster) -> Member:
    by_id = {(await one.status()).header.member_id: one for one in cluster.running}
    return by_id[(await proxy.call("KV.Range", key=b"a")).header.member_id]


async def strike(fault: str, sick: Member, cluster: Cluster) -> None:
    if fault == "partition":
        cluster.network.isolate([sick.name], cluster.members, LOST)
    elif fault == "hung-disk":
        logs = [f"-P{path}" for path in (sick.home / "data/member/wal").glob("*.wal")]
        delay = ["-etrace=fsync,fdatasync", "-einject=fsync,fdatasync:delay_enter=1000s"]
        pid = cluster.pids[sick.name]
        await trio.run_process(["strace", "-fqq", "-o/dev/null", *delay, *logs, f"-p{pid}"])
    else:
        sick.send(signal.SIGKILL if fault == "kill" else signal.SIGSTOP)


async def failed_share(seconds: float, call_seconds: float, calls: tuple[Call, ...]) -> float:
    total, succeeded = round(seconds * CALLS_PER_SECOND), 0

    async def attempt(call: Call) -> None:
        nonlocal succeeded
        with trio.move_on_after(call_seconds), suppress(EtcdError):
            await call()
            succeeded += 1

    async with trio.open_nursery() as nursery:
        for number in range(total):
            await trio.sleep(1 / CALLS_PER_SECOND)
            nursery.start_soon(attempt, calls[number % len(calls)])
    return 1 - succeeded / total


if __name__ == "__main__":
    main()
