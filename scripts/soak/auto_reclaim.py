"""Three members with --auto-reclaim take many quotas' worth of updates, while the leader changes.

    python scripts/soak/auto_reclaim.py               # twenty quotas of 64 MiB, in simulated time
    python scripts/soak/auto_reclaim.py --megabytes 8 --seed 7
    python scripts/soak/auto_reclaim.py --processes --quotas 2           # twenty minutes
    python scripts/soak/auto_reclaim.py --processes --quotas 4 --kept 15   # two minutes

Half a quota is written in the five minutes whose revisions are kept; `--kept` shortens that time
in the processes.  Fails if a write is refused, or a revision of that time is compacted.  The
processes also make a continuous backup, and a client compacts as Kubernetes does.
"""

import argparse
import os
import random
import subprocess
import sys
import tempfile
from pathlib import Path

import trio
import trio.testing

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.server.node.duties.reclaiming import update
from tests.sim.real_storage import data_directories
from tests.system.cluster import cluster_of
from trioetcd import open_client
from trioetcd.cli.main import main as command_line
from trioetcd.errors import Compacted
from trioetcd.server.node.duties import reclaimer

PUTS = 256  # for one quota


async def update_processes(home: Path, quota: int, quotas: int, seed: int, kept: float) -> None:
    rng, written = random.Random(seed), list[tuple[float, int]]()
    flags = ["--auto-reclaim", f"--quota-backend-bytes={quota}", f"--backup-to={home}/archive"]
    async with cluster_of("module:scripts.soak.auto_reclaim", home, flags=flags) as cluster:
        async with open_client(*(f"http://{one.address}" for one in cluster.running)) as client:
            began = trio.current_time()
            for number in range(PUTS * quotas):
                await trio.sleep_until(began + number * 2 * kept / PUTS)
                if rng.random() < 0.01:
                    await cluster.move_leader(await cluster.follower())
                put = await client.put(str(rng.randrange(20)), bytes(quota // PUTS))
                written.append((trio.current_time(), put.revision))
                recent = next(one for at, one in written if at > trio.current_time() - kept + 1)
                await client.get("none", revision=recent)  # raises Compacted
                if number % PUTS == PUTS - 1:
                    try:
                        await client.compact(written[-PUTS // 2 - 16][1])
                    except Compacted:
                        print("the client's revision was compacted already")
            await trio.sleep(2)  # for the backup
        logs = "".join(one.log for one in cluster.running)
    for action in ("compaction", "defragmentation"):
        print(logs.count(f"completed auto reclaim {action}"), f"{action}s")
    verify = [sys.executable, "-m", "trioetcd", "util", "backup", "verify", f"{home}/archive"]
    await trio.run_process(verify, stdin=subprocess.DEVNULL)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--megabytes", type=int, default=64, help="the quota, in MiB")
    parser.add_argument("--quotas", type=int, default=20)
    parser.add_argument("--seed", type=int, default=random.randrange(100_000))
    parser.add_argument("--processes", action="store_true", help="in real time")
    parser.add_argument("--kept", type=float, default=reclaimer.KEPT_SECONDS, help="seconds")
    given = parser.parse_args()
    print("seed", given.seed, flush=True)
    run = given.megabytes << 20, given.quotas, given.seed
    if given.processes:
        os.environ["KEPT_SECONDS"] = str(given.kept)
        with tempfile.TemporaryDirectory() as home:
            trio.run(update_processes, Path(home), *run, given.kept)
    else:
        with data_directories() as folder:
            clock = trio.testing.MockClock(autojump_threshold=0)
            print(trio.run(update, folder, *run, clock=clock))


if __name__ == "__main__":
    if sys.argv[1:2] == ["serve"]:  # one of the processes
        reclaimer.KEPT_SECONDS = float(os.environ["KEPT_SECONDS"])
        sys.exit(command_line())
    main()
