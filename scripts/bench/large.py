"""For scripts/bench.py: large stores.

scale      CPU seconds of a page at a past revision, a compaction and a startup
sizing     memory, and seconds of a restore, a restart, a snapshot and a join; trioetcd only
snapshots  seconds of a snapshot under load, and of its restore

The first two begin with a snapshot of keys like Kubernetes', with values of 300 bytes.
"""

import argparse
import hashlib
import os
import random
import re
import shutil
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from functools import partial
from pathlib import Path

import grpc

from scripts.bench.beside import Place, small_calls
from scripts.bench.servers import ROOT, Server
from scripts.bench.tls import processor_seconds
from trioetcd.actors.backend.buckets import ALL, FINISHED_COMPACTION, KEY, META
from trioetcd.actors.backend.buckets import SCHEDULED_COMPACTION as SCHEDULED
from trioetcd.actors.bolt.writer import BoltWriter
from trioetcd.actors.mvcc.rows import encode_put, row_key
from trioetcd.wire.pb import etcdserverpb as pb

KEYS, VALUE_BYTES = 1_000_000, 300
CHANGES = 1000  # between two compactions
PAGES, PAGE_KEYS = 10, 500
START, END = b"/registry/pods/", b"/registry/pods0"
SAVED_KEYS = 3_000_000
QUOTA = f"--quota-backend-bytes={8 << 30}"
SCALE = PAGE, COMPACTION, RESTART = "past page", "compaction", "startup"
SNAPSHOTS = SAVE, RESTORE = "save", "restore"


def key_of(number: int) -> bytes:
    """Return keys whose order has nothing to do with their numbers."""
    mixed = number * 2654435761 % 2**32
    return b"%bnamespace-%03d/deployment-%08x-x7k2p" % (START, mixed % 500, mixed)


def write_snapshot(file: Path, keys: int) -> None:
    """Write a snapshot of a compacted store, in which each key has a revision of its own."""
    value, last = random.Random(0).randbytes(VALUE_BYTES), row_key(keys + 1, 0)

    def rows() -> Iterator[tuple[bytes, bytes]]:
        for main in range(2, keys + 2):
            yield row_key(main, 0), encode_put(key_of(main - 2), value, main, main, 1, 0)

    def buckets() -> list[tuple[bytes, object]]:
        filled = {KEY: rows(), META: [(FINISHED_COMPACTION, last), (SCHEDULED, last)]}
        return [(name.encode(), filled.get(name, [])) for name in sorted(ALL)]

    writer, digest = BoltWriter(buckets), hashlib.sha256()
    for _ in writer.layout():
        pass
    with file.open("wb") as output:
        for page in writer.pages():
            digest.update(page)
            output.write(page)
        output.write(digest.digest())


def measure_scale(servers: list[Server], options: argparse.Namespace) -> None:
    """Measure one server at a time, since an idle one takes memory, too."""
    keys, file = int(KEYS * options.scale), servers[0].home / "snapshot"
    write_snapshot(file, keys)
    for server in servers:
        restore(server, file, server.home / "data-0", *server.cluster_flags(0))
        server.command = [*server.command, QUOTA]
        for number in range(options.rounds):
            server.start()
            server.note(RESTART, processor_seconds(server.processes[0].pid))
            with grpc.insecure_channel(server.addresses[0]) as channel:
                _measure_round(server, channel, keys, number)
            server.stop()


def _measure_round(server: Server, channel: grpc.Channel, keys: int, number: int) -> None:
    def call(method: str, request: object) -> bytes:
        return channel.unary_unary(f"/etcdserverpb.KV/{method}")(request.SerializeToString())

    def cpu_seconds(work: Callable[[], object]) -> float:
        time.sleep(1.5)  # for the commit of earlier changes
        before = processor_seconds(server.processes[0].pid)
        work()
        return processor_seconds(server.processes[0].pid) - before

    def read_pages() -> None:
        request = pb.RangeRequest(key=START, range_end=END, limit=PAGE_KEYS, revision=pinned)
        for page in range(PAGES):
            response = pb.RangeResponse.FromString(call("Range", request))
            if (len(response.kvs), response.count) != (PAGE_KEYS, keys - page * PAGE_KEYS):
                raise SystemExit(f"{server.name}: page {page} has a count of {response.count}")
            request.key = response.kvs[-1].key + b"\0"

    def compact() -> None:
        call("Compact", pb.CompactionRequest(revision=pinned + CHANGES, physical=True))

    pinned, value = server.revision(), bytes(VALUE_BYTES)
    for at in range(number * CHANGES, (number + 1) * CHANGES, 4):
        call("Put", pb.PutRequest(key=key_of(at), value=value))
        call("Put", pb.PutRequest(key=key_of(at + 1), value=value))
        call("DeleteRange", pb.DeleteRangeRequest(key=key_of(at + 2)))
        call("Put", pb.PutRequest(key=key_of(keys + at), value=value))
    server.note(PAGE, cpu_seconds(read_pages) / PAGES)
    server.note(COMPACTION, cpu_seconds(compact))


def measure_sizing(server: Server, options: argparse.Namespace) -> None:
    """Print a row of the table in docs/reference/limits.md."""
    keys, file = int(KEYS * options.scale), server.home / "snapshot"
    write_snapshot(file, keys)
    print(f"{keys:,} keys, a snapshot of {file.stat().st_size >> 20:,} MiB", flush=True)

    def timed(name: str, work: Callable[[], object], cpu: Callable[[], float]) -> None:
        print(f"{name:<9} {_seconds(work):6.1f} s {cpu():6.1f} s of CPU time", flush=True)

    def of_commands() -> float:
        return os.times().children_user + os.times().children_system

    def of_member(member: Server) -> float:
        return processor_seconds(member.processes[0].pid)

    before, data = of_commands(), server.home / "data-0"
    restoring = partial(restore, server, file, data, *server.cluster_flags(0))
    timed("restore", restoring, lambda: of_commands() - before)
    file.unlink()
    server.command = [*server.command, QUOTA]
    timed("restart", server.start, partial(of_member, server))
    status = Path(f"/proc/{server.processes[0].pid}/status").read_text()
    [memory] = re.findall(r"RssAnon:\s+(\d+) kB", status)
    print(f"memory    {int(memory) >> 10:6,} MiB")
    before = of_member(server)
    saving = partial(Place(server.port, 1).ctl, "snapshot", "save", str(file))
    timed("snapshot", saving, lambda: of_member(server) - before)
    file.unlink()
    second = replace(server, name="second", home=server.home / "second", processes=[], _ports=[])
    second.home.mkdir()
    second.join_url = f"http://{server.addresses[0]}"
    try:
        timed("join", second.start, partial(of_member, second))
    finally:
        second.stop()


def measure_snapshots(servers: list[Server], options: argparse.Namespace) -> None:
    """Seconds of `etcdctl snapshot save` during 200 small calls a second, and of a restore."""
    for server in servers:
        place = Place(server.port, options.scale)
        place.fill(b"snapshot/", place.count(SAVED_KEYS), 100)
    for _ in range(options.rounds):
        for server in servers:
            file, restored = server.home / "snapshot", server.home / "restored"
            save = partial(Place(server.port, options.scale).ctl, "snapshot", "save", str(file))
            os.sync()  # or the disk still writes what the server before this one was given
            with small_calls(server.port):
                server.note(SAVE, _seconds(save))
            server.note(RESTORE, _seconds(partial(restore, server, file, restored)))
            file.unlink()
            shutil.rmtree(restored)


def _seconds(work: Callable[[], object]) -> float:
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def restore(server: Server, file: Path, folder: Path, *flags: str) -> None:
    """With the server's own tool."""
    if server.command[-1] == "serve":
        tool, flags = [*server.command[:-1], "util"], (*flags, "--bump-revision=0")
    elif (etcdutl := Path(server.command[0]).with_name("etcdutl")).exists():
        tool = [str(etcdutl)]
    else:
        tool = ["env", "ETCDCTL_API=3", str(Path(server.command[0]).with_name("etcdctl"))]
    command = [*tool, "snapshot", "restore", str(file), f"--data-dir={folder}", *flags]
    subprocess.run(command, capture_output=True, check=True, cwd=ROOT)
