"""Measure trioetcd against Go etcd; see `--help`, and bench/compare.py for the code."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from scripts.bench.compare import main

if __name__ == "__main__":
    main()
