"""Measure trioetcd against Go etcd; see `--help` and `sweep --help`."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from scripts.bench import compare, sweep

if __name__ == "__main__":
    if sys.argv[1:2] == ["sweep"]:
        sweep.main(sys.argv[2:])
    else:
        compare.main()
