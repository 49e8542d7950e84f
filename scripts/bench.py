"""Measure trioetcd against Go etcd.

See `--help`, also after realistic, counts, sweep, fleet, clients, bulk, sizes, startup or report.
"""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parent.parent))

from scripts.bench import bulk, compare, fleet, report, startup, sweep
from scripts.bench.clients import compare as clients
from scripts.bench.realistic import compare as realistic
from scripts.bench.realistic import counts
from scripts.bench.sizes import compare as sizes

if __name__ == "__main__":
    if sys.argv[1:2] == ["realistic"]:
        realistic.main(sys.argv[2:])
    elif sys.argv[1:2] == ["counts"]:
        counts.main(sys.argv[2:])
    elif sys.argv[1:2] == ["sweep"]:
        sweep.main(sys.argv[2:])
    elif sys.argv[1:2] == ["fleet"]:
        fleet.main(sys.argv[2:])
    elif sys.argv[1:2] == ["clients"]:
        clients.main(sys.argv[2:])
    elif sys.argv[1:2] == ["bulk"]:
        bulk.main(sys.argv[2:])
    elif sys.argv[1:2] == ["sizes"]:
        sizes.main(sys.argv[2:])
    elif sys.argv[1:2] == ["startup"]:
        startup.main(sys.argv[2:])
    elif sys.argv[1:2] == ["report"]:
        report.main(sys.argv[2:])
    else:
        compare.main()
