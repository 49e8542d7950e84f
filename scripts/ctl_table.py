"""Every command of etcdctl, in every format, typed to etcdctl and to `trioetcd ctl`: a table of
what is equal, and of why the rest is not.

    python scripts/ctl_table.py                  # etcdctl 3.5.1 and 3.4.23, at both servers
    python scripts/ctl_table.py --etcdctl 3.5 --server trioetcd --all
    python scripts/ctl_table.py --random 1000 --seed 7   # random lines, to 3.5.1
    python scripts/ctl_table.py --record         # renew tests/interop/etcdctl-*.json

The etcdctl next to each program in TRIOETCD_EXTRA_ETCD is compared too, with `--layout` set to its
version; `--record` needs them.

Standard output, standard error and exit status are compared, but for what tests/interop/
ctl_terminals.py masks.  Exits with 1 if anything differs that must not.
"""

import argparse
import sys
import tempfile
from collections.abc import Sequence
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from packaging.version import Version

from tests.interop.ctl_recording import record
from tests.interop.ctl_table import VERSIONS, Table, compare, compare_random
from tests.interop.ctl_terminals import MASKS
from tests.interop.etcd_programs import EXTRA
from tests.interop.processes import KINDS


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.split("\n\n")[0])
    parser.add_argument("--etcdctl", choices=VERSIONS, action="append")
    parser.add_argument("--server", choices=KINDS, action="append")
    parser.add_argument("--all", action="store_true", help="list equal commands, too")
    parser.add_argument("--random", type=int, default=0, metavar="COUNT", help="random lines")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--masks", action="store_true", help="list what is not compared")
    parser.add_argument("--record", action="store_true", help="renew the tests' expectations")
    asked = parser.parse_args()
    if asked.masks:
        for mask in MASKS:
            print(f"{mask.name}: {mask.pattern.pattern!r}")
        return 0
    if asked.record:
        for release in EXTRA:
            print(record(release))
        return 0
    is_wrong = False
    for version in asked.etcdctl or (["3.5"] if asked.random else VERSIONS):
        for kind in asked.server or (_server_of(version), "trioetcd"):
            with tempfile.TemporaryDirectory() as home:
                if asked.random:
                    table = compare_random(kind, Path(home), asked.seed, asked.random, version)
                else:
                    table = compare(kind, version, Path(home))
            idle = [] if asked.random else table.idle()
            show(table, idle, with_equal=asked.all)
            is_wrong |= bool(idle) or any(row.is_wrong for row in table.rows)
    return 1 if is_wrong else 0


def _server_of(version: str) -> str:
    """The etcd to compare an etcdctl at: that of its own release, but at least 3.5."""
    wanted = max(version, "3.5", key=Version)
    return next(kind for kind in KINDS if kind.startswith(f"etcd-{wanted}."))


def show(table: Table, idle: Sequence[str], *, with_equal: bool) -> None:
    print(f"\n## etcdctl {table.version} and ours, at {table.kind}\n")
    for row in table.rows:
        if row.is_wrong:
            print(f"WRONG: {row.theirs}\nours:\n{row.ours}\n")
        elif with_equal or not row.is_equal:
            print(f"{'equal' if row.is_equal else 'different'}\t{row.command}\t{row.reason}")
    counts = table.counts()
    for reason in idle:
        print(f"NO LONGER DIFFERENT: {reason}")
    print(f"\n{len(table.rows)} commands: {counts.pop('')} equal, {sum(counts.values())} different")
    for reason, count in counts.most_common():
        print(f"{count:4} {reason}")


if __name__ == "__main__":
    sys.exit(main())
