"""The client on a way that is cut, stalls and lies at random bytes, to servers that are killed and
stand still: nothing twice, nothing left out, nothing held too long.

    python scripts/soak/client_faults.py  # 1,000 cuts for each server
    python scripts/soak/client_faults.py --server etcd-3.5.1 --cuts 100 --seed 7
    python scripts/soak/client_faults.py --cluster  # members are cut off, too

Prints what happened; exits with 1 if anything is not as it must be (tests/client/ordeal.py).
"""

import argparse
import random
import sys
import tempfile
from pathlib import Path

import trio

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.client.blows import to_member, to_server
from tests.client.fault_proxy import FaultProxy
from tests.client.ordeal import FLAGS, Ordeal
from tests.interop.processes import KINDS, running
from tests.system.cluster import cluster_of


async def run_cluster(ordeal: Ordeal, kind: str, home: Path, cuts: int) -> FaultProxy:
    async with cluster_of(kind, home, 3, FLAGS) as cluster:
        addresses = [f"127.0.0.1:{one.client_port}" for one in cluster.members.values()]
        return await ordeal.run(addresses, cuts, to_member(cluster))


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--cuts", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--server", choices=KINDS, action="append")
    parser.add_argument("--cluster", action="store_true", help="of three members")
    options = parser.parse_args()
    count = 0
    for kind in options.server or KINDS:
        ordeal = Ordeal(random.Random(options.seed))
        with tempfile.TemporaryDirectory() as home:
            if options.cluster:
                proxy = trio.run(run_cluster, ordeal, kind, Path(home), options.cuts)
            else:
                with running(kind, Path(home), FLAGS) as server:
                    blow = to_server(server)
                    proxy = trio.run(ordeal.run, [server.address], options.cuts, blow)
        faults = ordeal.faults()
        print(f"{kind}, seed {options.seed}: {ordeal.summary(proxy)}")
        print("\n".join(f"  FAULT: {fault}" for fault in faults[:20]) or "  no fault", flush=True)
        count += len(faults)
    return 1 if count else 0


if __name__ == "__main__":
    sys.exit(main())
