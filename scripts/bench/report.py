"""Run the benchmarks that repeat one request, with this Python and the newest etcd.

    TRIOETCD_EXTRA_ETCD=/path/to/etcd python scripts/bench.py report

It runs these benchmarks one after another, and needs an otherwise idle machine.  etcd's program
`benchmark` must be next to that etcd.
"""

import argparse
import os
import platform
import shlex
import subprocess
import sys
import time

from scripts.bench.servers import ROOT
from tests.interop.etcd_programs import EXTRA
from trioetcd.wire.version import RELEASE

CALLS = "put:1x1 put:10x1 put:10x10 range:1x1 range:10x10 txn:10x10 watch:10x10"
# Each section's script and arguments.  `{only}` stands for the option that chooses the servers.
SECTIONS = {
    "One member": f"bench.py {{only}} --seconds 1 {CALLS} objects:10x1 new-watches memory restart",
    "Three members": f"bench.py {{only}} --seconds 1 --members 3 {CALLS}",
    "Every call": "bench.py sweep {only} --baseline={baseline} --seconds 0.2",
    "A greedy client": "bench.py {only} --seconds 2 greedy:none greedy:sorted greedy:puts "
    "greedy:watches",
    "A fleet that reconnects": "bench.py fleet {only} --agents 1000 --rounds 3",
    "The gRPC proxy": "bench/grpc_proxy.py --seconds 0.5",
    "Python clients": "bench.py clients --rounds 10 --seconds 0.05",
    "Queues": "bench/clients/queues.py --items 3000 --only async threads",
}


def main(arguments: list[str]) -> None:
    parser = argparse.ArgumentParser("bench.py report", description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--baseline", default="", help="a commit with which to compare every call")
    baseline = parser.parse_args(arguments).baseline
    if len(EXTRA) != 1:
        parser.error("set TRIOETCD_EXTRA_ETCD to the path of the one etcd to compare with")
    [etcd] = EXTRA
    python = f"{platform.python_implementation()} {platform.python_version()}"
    print(f"trioetcd {RELEASE} on {python}, etcd {etcd}, {os.cpu_count()} cores")
    began, only = time.monotonic(), f"--only=go-{etcd},trioetcd"
    for title, command in SECTIONS.items():
        script, *words = shlex.split(command.format(only=only, baseline=baseline))
        print(f"\n== {title}: {script} {shlex.join(words)}", flush=True)
        if subprocess.call([sys.executable, ROOT / "scripts" / script, *words], cwd=ROOT):
            raise SystemExit(f"{title}: the benchmark has failed")
    print(f"\nAll benchmarks took {(time.monotonic() - began) / 60:.0f} minutes.")
