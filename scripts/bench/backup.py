"""Measures continuous backup: its cost under full write load, what it loses, and a large restore.

python scripts/bench/backup.py cost      # puts per second with and without --backup-to
python scripts/bench/backup.py loss      # all members are killed under full write load
python scripts/bench/backup.py restore   # 1,000,000 keys and 1,000,000 later entries
"""

import argparse
import json
import os
import random
import re
import statistics
import struct
import subprocess
import sys
import time
from contextlib import ExitStack
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from scripts.bench.compare import ratio
from scripts.bench.servers import ROOT, Server, scratch_directory
from scripts.bench.workloads import fill, repeat_call
from trioetcd import blocking
from trioetcd.wire.pb import etcdserverpb

PROGRAM = [sys.executable, "-m", "trioetcd"]
SETTLE_SECONDS = 0.6  # for the last file of one run, which would be charged to the next
POLL_SECONDS = 0.02


def started(options: argparse.Namespace, name: str, *flags: str) -> Server:
    home = options.scratch / name
    home.mkdir()
    server = Server(name, [*PROGRAM, "serve", *flags], home, options.members)
    options.stack.callback(server.stop)
    server.start()
    return server


def put_load(server: Server) -> tuple[str, Path]:
    """The URL and the body for h2load."""
    put = etcdserverpb.PutRequest(key=b"bench/key", value=random.randbytes(50).hex().encode())
    payload, body = put.SerializeToString(), server.home / "body"
    body.write_bytes(b"\0" + struct.pack(">I", len(payload)) + payload)
    return f"http://127.0.0.1:{server.port}/etcdserverpb.KV/Put", body


def h2load(server: Server, *flags: str) -> subprocess.Popen[bytes]:
    url, body = put_load(server)
    command = ["h2load", "--clients=10", "--max-concurrent-streams=100", f"--data={body}", *flags]
    command += ["--header=content-type: application/grpc", "--header=te: trailers", url]
    return subprocess.Popen(command, stdout=subprocess.DEVNULL)


def archived(archive: Path) -> dict[str, dict[str, int]]:
    """The last span of the archive; empty before it has one."""
    done = subprocess.run(
        [*PROGRAM, "util", "backup", "list", archive, "-w=json"], capture_output=True, cwd=ROOT
    )
    return {} if done.returncode else json.loads(done.stdout)["histories"][-1]["spans"][-1]


def wait_archived(archive: Path, revision: int) -> None:
    while (span := archived(archive)).get("state") != "restorable" or (
        span["to"]["revision"] < revision
    ):
        time.sleep(SETTLE_SECONDS)


def measure_cost(options: argparse.Namespace) -> None:
    archive = options.scratch / "archive"
    servers = [started(options, "without"), started(options, "with", f"--backup-to={archive}")]
    for shape in options.shapes.split(","):
        for round_ in range(options.rounds):
            for server in servers[:: -1 if round_ % 2 else 1]:
                cost, load = server.cost(), put_load(server)
                done, rate = repeat_call("h2load", *load, *shape.split("x"), options.seconds)
                time.sleep(SETTLE_SECONDS)
                server.note(shape, rate)
                server.note(f"{shape} CPU", cost.per_call(done)[0])
        cpu = [server.figures[f"{shape} CPU"] for server in servers]
        without, with_ = (server.figures[shape] for server in servers)
        print(
            f"put {shape}: {statistics.median(without):,.0f}/s without a backup, "
            f"{statistics.median(with_):,.0f}/s with one; ratio {ratio(with_, without):.3f}; "
            f"ratio of the leader's CPU time per put {ratio(*cpu[::-1]):.3f}",
            flush=True,
        )
    wait_archived(archive, servers[1].revision())


def measure_loss(options: argparse.Namespace) -> None:
    losses = []
    for round_ in range(options.rounds):
        archive = options.scratch / f"archive-{round_}"
        server = started(options, f"loss-{round_}", f"--backup-to={archive}")
        seen: list[tuple[float, int]] = []  # since when a revision may have been acknowledged
        with (
            h2load(server, "--duration=60") as load,
            blocking.open_client(server.addresses[server.leader]) as client,
        ):
            end = time.monotonic() + options.seconds + random.random()
            asked = time.monotonic()
            while (now := time.monotonic()) < end:
                seen.append((asked, client.put("probe", "").revision))
                asked = now
                time.sleep(POLL_SECONDS)
            for process in (*server.processes, load):
                process.kill()
            lost_at = time.monotonic()
        server.forget()
        last = archived(archive)["to"]["revision"]
        losses.append(lost_at - next((at for at, revision in seen if revision > last), asked))
    print(f"lost: the last {statistics.median(losses):.2f} s; at most {max(losses):.2f} s")


def measure_restore(options: argparse.Namespace) -> None:
    archive, server = options.scratch / "archive", started(options, "restore")
    fill(server, options.keys)
    server.stop()
    server.command.append(f"--backup-to={archive}")
    server.start()
    first = server.revision()
    wait_archived(archive, first)
    h2load(server, f"--requests={options.entries}").wait()
    last = server.revision()
    wait_archived(archive, last)
    server.forget()
    for revision in (first + (last - first) // 10, last):
        command = [*PROGRAM, "util", "backup", "restore", archive, f"--revision={revision}"]
        command.append(f"--data-dir={options.scratch}/restored-{revision}")
        began = time.perf_counter()
        process = subprocess.Popen(
            command, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, cwd=ROOT
        )
        own = 0  # KiB, without the pages of files
        while not (ended := os.wait4(process.pid, os.WNOHANG))[0]:
            found = re.search(r"RssAnon:\s+(\d+)", Path(f"/proc/{process.pid}/status").read_text())
            own = max(own, int(found[1]) if found else 0)
            time.sleep(POLL_SECONDS)
        _, status, usage = ended
        if status:
            raise SystemExit(f"{command} failed")
        print(
            f"{options.keys:,} keys and {revision - first:,} entries: "
            f"{time.perf_counter() - began:.1f} s, {own >> 10} MiB; {usage.ru_maxrss >> 10} MiB "
            "with the mapped database",
            flush=True,
        )


def main() -> None:
    measures = {"cost": measure_cost, "loss": measure_loss, "restore": measure_restore}
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("what", choices=measures)
    parser.add_argument("--members", type=int, default=1)
    parser.add_argument("--rounds", type=int, default=7)
    parser.add_argument("--seconds", type=float, default=2.0, help="of load in a round")
    parser.add_argument("--shapes", default="10x100", help="of cost: connections x calls in flight")
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--entries", type=int, default=1_000_000)
    parser.add_argument("--directory", default=str(ROOT), help="disk to measure on")
    options = parser.parse_args()
    with scratch_directory(options.directory) as scratch, ExitStack() as options.stack:
        options.scratch = Path(scratch)
        measures[options.what](options)


if __name__ == "__main__":
    main()
