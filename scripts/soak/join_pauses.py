"""How long writes wait while a cluster grows from one to five members and one is replaced.

    python scripts/soak/join_pauses.py                    # half a minute
    python scripts/soak/join_pauses.py --megabytes 200    # new members get a snapshot

Clients at every member put keys, one after the other, and repeat a put after an error.  A pause
lasts from a client's first attempt to its success.  The replaced member is a follower, killed with
SIGKILL after its clients have left.  Exits with 1 if a pause is longer than a second, or a member
lacks an acknowledged write.
"""

import argparse
import sys
import tempfile
from itertools import count
from pathlib import Path

import trio

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.interop.processes import Server
from trioetcd import Client, EtcdError, op, open_client

LIMIT_SECONDS = 1.0
VALUE = bytes(256)
FILLER = bytes(10_000)


class Run:
    """The members by name, and what their clients have seen."""

    def __init__(self, home: Path, clients: int, nursery: trio.Nursery) -> None:
        self.servers: dict[str, Server] = {}
        self.acknowledged: set[bytes] = set()
        self.longest = 0.0  # seconds, since the last report
        self.worst = 0.0
        self._home = home
        self._clients = clients
        self._nursery = nursery
        self._loads: dict[str, trio.CancelScope] = {}
        self._numbers = count()

    async def start(self, name: str, *flags: str) -> None:
        """Start a member with an empty data directory, and give it clients once it serves."""
        home = self._home / f"{name}-{next(self._numbers)}"
        server = self.servers[name] = Server("trioetcd", home, flags, name=name)
        await trio.to_thread.run_sync(server.start)
        self._loads[name] = trio.CancelScope()
        self._nursery.start_soon(self._load, server, self._loads[name])

    def kill(self, name: str) -> None:
        self._loads.pop(name).cancel()
        self.servers.pop(name).kill()

    async def _load(self, server: Server, scope: trio.CancelScope) -> None:
        with scope:
            async with open_client(server.address) as client, trio.open_nursery() as nursery:
                for _ in range(self._clients):
                    nursery.start_soon(self._write, client)

    async def _write(self, client: Client) -> None:
        while True:
            key, began = b"load/%d" % next(self._numbers), trio.current_time()
            try:
                while key not in self.acknowledged:
                    try:
                        await client.put(key, VALUE)
                        self.acknowledged.add(key)
                    except EtcdError as error:
                        print(f"a put failed: {error}")
            finally:
                self.longest = max(self.longest, trio.current_time() - began)

    async def report(self, step: str, began: float) -> None:
        took = trio.current_time() - began
        await trio.sleep(1.0)  # the first writes that need the new voter
        print(f"{step}: {took:.1f} s, longest pause {self.longest:.2f} s", flush=True)
        self.worst, self.longest = max(self.worst, self.longest), 0.0

    async def missing(self) -> int:
        """End the load; return how many acknowledged writes the members lack."""
        for scope in self._loads.values():
            scope.cancel()
        missing = 0
        for server in self.servers.values():
            async with open_client(server.address) as client:
                found = await client.get_prefix("load/", keys_only=True)
            missing += len(self.acknowledged - {one.key for one in found})
        return missing


async def grow_and_replace(run: Run, megabytes: int) -> bool:
    await run.start("m1")
    seed = run.servers["m1"].address
    async with open_client(seed) as client:
        for number in range(megabytes * 1_000_000 // len(FILLER) // 100):
            await client.txn([], [op.put(f"filler/{number}/{at}", FILLER) for at in range(100)])
    run.longest = 0.0
    for name in ("m2", "m3", "m4", "m5"):
        began = trio.current_time()
        await run.start(name, f"--join=http://{seed}")
        await run.report(f"{name} joins", began)
    began = trio.current_time()
    run.kill("m3")
    await run.start("m3", f"--join=http://{seed}", "--replace")
    await run.report("m3 is replaced", began)
    missing = await run.missing()
    print(f"{len(run.acknowledged)} writes were acknowledged; {missing} are missing")
    return not missing and max(run.worst, run.longest) <= LIMIT_SECONDS


async def main(home: Path, clients: int, megabytes: int) -> bool:
    async with trio.open_nursery() as nursery:
        run = Run(home, clients, nursery)
        try:
            return await grow_and_replace(run, megabytes)
        finally:
            for server in run.servers.values():
                server.kill()
            nursery.cancel_scope.cancel()
    raise AssertionError("unreachable")


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--clients", type=int, default=4, help="at each member")
    parser.add_argument("--megabytes", type=int, default=0, help="in the cluster before it grows")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        sys.exit(not trio.run(main, Path(directory), options.clients, options.megabytes))
