"""A snapshot of many keys, of one kind of server, restored into every kind, hashed and compared;
and broken files, a thousand with a flipped bit, each of which must be refused.

    python scripts/soak/snapshots.py                          # 200,000 keys, written by Go's etcd
    python scripts/soak/snapshots.py --kind trioetcd --keys 50000 --flips 0 --seed 7

Exits with 1 if anything differs.
"""

from __future__ import annotations

import argparse
import random
import sys
import tempfile
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.interop.broken_snapshots import NotRefused, refuse_broken
from tests.interop.large_snapshots import Differs, round_trip
from tests.interop.processes import KINDS, running
from tests.interop.snapshots import fill, save


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--keys", type=int, default=200_000)
    parser.add_argument("--flips", type=int, default=1000)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1 << 32))
    parser.add_argument("--kind", choices=KINDS, default="etcd-3.5.1")
    options = parser.parse_args()
    print(f"seed {options.seed}", flush=True)
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        try:
            with running(options.kind, home / "small") as server:
                fill(server)
                snapshot = save(server, home / "small.db")
            refuse_broken(snapshot, options.flips, options.seed, home, print)
            round_trip(options.kind, options.keys, options.seed, home, print)
        except (Differs, NotRefused) as error:
            print(f"seed {options.seed}: {error}")
            return 1
    return 0


if __name__ == "__main__":
    sys.exit(main())
