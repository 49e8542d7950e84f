"""Runs the script that starts a local cluster."""

import os
import subprocess
import sys
from contextlib import contextmanager

from tests.architecture.source import ROOT


@contextmanager
def started(folder, ports, *arguments):
    members = [(f"node{n}", *ports[2 * n : 2 * n + 2], 36) for n in range(3)]
    more = range(3, len(ports) // 2)
    replicas = [(f"replica{n - 2}", *ports[2 * n : 2 * n + 2], 32, True) for n in more]
    program = (
        "from scripts.local_cluster import Member, main\n"
        f"lists = [[Member(*one) for one in some] for some in {[members, replicas]}]\n"
        "raise SystemExit(main(*lists))"
    )
    with subprocess.Popen(
        [sys.executable, "-c", program, *arguments],
        cwd=folder,
        env=os.environ | {"PYTHONPATH": str(ROOT)},
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        try:
            yield process
        finally:
            process.terminate()
