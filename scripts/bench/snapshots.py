"""For scripts/bench.py: how long a snapshot of many keys takes to be saved, and restored."""

from __future__ import annotations

import argparse
import os
import shutil
import subprocess
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path

from scripts.bench.beside import Place, small_calls
from scripts.bench.servers import ROOT, Server

KEYS = 3_000_000
SHAPES = SAVE, RESTORE = "save", "restore"


def measure_snapshots(servers: list[Server], options: argparse.Namespace) -> None:
    """Seconds of `etcdctl snapshot save` during 200 small calls a second, and of a restore."""
    for server in servers:
        place = Place(server.port, options.scale)
        place.fill(b"snapshot/", place.count(KEYS), 100)
    for _ in range(options.rounds):
        for server in servers:
            file, restored = server.home / "snapshot", server.home / "restored"
            save = partial(Place(server.port, options.scale).ctl, "snapshot", "save", str(file))
            os.sync()  # or the disk still writes what the server before this one was given
            with small_calls(server.port):
                server.note(SAVE, _seconds(save))
            server.note(RESTORE, _seconds(partial(_restore, server, file, restored)))
            file.unlink()
            shutil.rmtree(restored)


def _seconds(work: Callable[[], None]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def _restore(server: Server, file: Path, folder: Path) -> None:
    """With the server's own tool."""
    if server.command[-1] == "serve":
        tool = [*server.command[:-1], "util"]
    else:
        tool = ["env", "ETCDCTL_API=3", str(Path(server.command[0]).with_name("etcdctl"))]
    command = [*tool, "snapshot", "restore", str(file), f"--data-dir={folder}"]
    subprocess.run(command, capture_output=True, check=True, cwd=ROOT)
