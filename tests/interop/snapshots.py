"""A server with something of everything, its snapshot, and what a server restored from it says."""

import json
import shutil
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio
from packaging.version import Version

from tests.interop.etcd_programs import program
from tests.interop.processes import GO, Server, clean_environment, running
from trioetcd import open_client

PEER_URL = "http://127.0.0.1:1"  # advertised only, so that ids are the same everywhere
RESTORE_FLAGS = (
    f"--initial-cluster=default={PEER_URL}",
    f"--initial-advertise-peer-urls={PEER_URL}",
)
COMMAND_SECONDS = 300  # 200,000 keys, on a busy machine
UTIL = [sys.executable, "-m", "trioetcd", "util"]


def fill(server: Server) -> None:
    """Keys with histories, deleted ones, long ones, leases, users; half of it compacted."""
    trio.run(_fill, f"http://{server.address}")


async def _fill(url: str) -> None:
    async with open_client(url) as client:
        for number in range(40):
            await client.put(f"key{number % 25}", f"value {number}")
        await client.delete_range("key1", "key13")
        await client.put("large", "x" * 100_000)
        await client.put("k" * 2000, "of a long key")
        lease, _ = await client.grant_lease(6000)
        await client.put("leased", "1", lease_id=lease)
        await client.auth.add_user("root", "secret")
        await client.auth.add_user("somebody", "word")
        await client.auth.add_role("reader")
        await client.auth.grant("reader", prefix="key", access="read")
        await client.auth.grant_role("somebody", "reader")
        await client.compact(20)
        for number in range(5):
            await client.put(f"late{number}", "x" * 5000)
        await client.delete("late3")


def state_of(server: Server) -> dict[str, object]:
    """Everything that a snapshot must bring along."""
    ctl = server.etcdctl
    found = json.loads(ctl("get", "", "--prefix", "-w", "json").stdout)
    old = json.loads(ctl("get", "", "--prefix", "--rev=25", "-w", "json").stdout)
    leases = json.loads(ctl("lease", "list", "-w", "json").stdout)["leases"]
    lease = f"{leases[0]['id']:x}"
    remaining = json.loads(ctl("lease", "timetolive", lease, "--keys", "-w", "json").stdout)
    hashed = json.loads(ctl("endpoint", "hashkv", "-w", "json").stdout)[0]["HashKV"]
    return {
        "revision": found["header"]["revision"],
        "keys": found["kvs"],
        "old keys": old["kvs"],
        "compacted": ctl("get", "a", "--rev=19", check=False).stderr.splitlines()[-1],
        "leases": leases,
        "granted": remaining["granted-ttl"],
        "leased keys": remaining["keys"],
        "hash": (hashed["hash"], hashed.get("compact_revision")),
        "user": ctl("user", "get", "somebody").stdout,
        "users": ctl("user", "list").stdout,
        "role": ctl("role", "get", "reader").stdout,
    }


def save(server: Server, path: Path, version: str = "3.4") -> Path:
    server.etcdctl("snapshot", "save", str(path), version=version)
    return path


def run(*words: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    return subprocess.run(
        words,
        capture_output=True,
        text=True,
        check=check,
        env=clean_environment(),
        timeout=COMMAND_SECONDS,
    )


def restore(kind: str, snapshot: Path, data_dir: Path, *flags: str) -> None:
    """With the tool that belongs to the kind of server.  Raises CalledProcessError.

    As with etcd's tools, the revision jumps only if the flags say so.
    """
    tool = UTIL
    if kind in GO:
        tool = [program(GO[kind], "etcdctl" if GO[kind] == "3.4" else "etcdutl")]
    else:
        flags = ("--bump-revision=0", *flags)
    words = (f"--data-dir={data_dir}", *RESTORE_FLAGS, *flags)
    run(*tool, "snapshot", "restore", str(snapshot), *words)


@contextmanager
def restored(kind: str, snapshot: Path, home: Path, *flags: str) -> Iterator[Server]:
    """A server of a kind, begun from a snapshot."""
    shutil.rmtree(home, ignore_errors=True)
    home.mkdir(parents=True)
    restore(kind, snapshot, home / "data", *flags)
    with running(kind, home, peer_url=PEER_URL) as server:
        yield server


KINDS = ("trioetcd", *GO)


def restorers(kind: str) -> list[str]:
    """The kinds that start from a snapshot of this kind: etcd 3.6 rejects the schema of 3.7."""
    is_newer = kind in GO and Version(GO[kind]) > Version("3.6")
    return [one for one in KINDS if not (GO.get(one) == "3.6" and is_newer)]
