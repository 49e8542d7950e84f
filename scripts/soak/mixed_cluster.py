"""A cluster of Go's etcd becomes one of trioetcd and goes back, member by member, under load.

    python scripts/soak/mixed_cluster.py  # 3.5.1
    python scripts/soak/mixed_cluster.py --kind etcd-3.4.23 --tls --user
    python scripts/soak/mixed_cluster.py --kill  # kill -9 of each, twice in its turn
    python scripts/soak/mixed_cluster.py --megabytes 500  # needs snapshots
    python scripts/soak/mixed_cluster.py --to etcd-3.5.1  # the same without trioetcd

After each step all members hold the same.  At the end each acknowledged put is there, a watcher has
seen each change once and in order, and leases have ended neither early nor much late.  Exits with 1
if not.
"""

import argparse
import sys
import tempfile
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[2]))

from tests.interop.commands import make_certificates
from tests.interop.moving_cluster import MovingCluster, Puts, moving_cluster, peer_flags
from tests.interop.processes import GO, Server
from trioetcd.errors import EtcdError

SNAPSHOT_COUNT = 1000  # entries; low, so that new members need a snapshot
VALUE_BYTES = 1_000_000
CATCH_UP_ENTRIES = 5000  # that a leader keeps; members that need more get a snapshot
WRITERS = 64
READY_SECONDS = 1200.0  # for a member that first gets a large snapshot
KILLED_AFTER = (9, 14, 19, 24)  # lines of a new member's log, in turn
PASSWORD = "secret"
LEASE_SECONDS = 5
LATE_SECONDS = 8.0  # for a lease to end; a new leader lets leases begin anew


class Watcher:
    """Follows a prefix, from member to member."""

    def __init__(self, cluster: MovingCluster, prefix: str) -> None:
        self._cluster = cluster
        self._prefix = prefix
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.seen: list[tuple[str, bytes, float]] = []  # kind, key, when
        self.next_revision = 1
        self.is_done = False

    def start(self) -> None:
        self._thread.start()

    def _run(self) -> None:
        while not self.is_done:
            known = self._cluster.endpoints
            try:
                with (
                    self._cluster.client() as client,
                    client.watch(
                        prefix=self._prefix, start_revision=self.next_revision, progress=True
                    ) as batches,
                ):
                    for batch in batches:
                        now = time.monotonic()
                        self.seen += [(one.kind, one.key, now) for one in batch.events]
                        self.next_revision = batch.revision + 1
                        if self.is_done or known != self._cluster.endpoints:
                            break
            except EtcdError, OSError:
                time.sleep(0.1)


class Run:
    def __init__(self, cluster: MovingCluster, load: Puts, kind: str) -> None:
        self._cluster = cluster
        self._load = load
        self._kind = kind
        self._began = time.monotonic()
        self._leased: dict[bytes, float] = {}  # when each key's lease was granted

    def say(self, text: str) -> None:
        print(f"{time.monotonic() - self._began:6.1f} s  {text}", flush=True)

    def fill(self, megabytes: int) -> None:
        """So many values of a megabyte, and behind them more entries than a leader keeps."""
        value = "v" * VALUE_BYTES
        entries = CATCH_UP_ENTRIES + 2 * SNAPSHOT_COUNT
        with self._cluster.client() as client, ThreadPoolExecutor(WRITERS) as pool:
            for number in range(megabytes):  # more at once, and etcd takes longer than it may
                client.put(f"large/{number}", value)
            list(pool.map(lambda _: client.put("small", ""), range(entries)))
        self.say(f"{megabytes} MB are there, and {entries} entries behind them")

    def secure(self) -> None:
        ctl = self._cluster.etcdctl
        ctl("user", "add", f"root:{PASSWORD}")
        ctl("user", "grant-role", "root", "root")
        ctl("auth", "enable")
        self._cluster.user = {"user": "root", "password": PASSWORD}
        self.say("authentication is on")

    def lease(self) -> None:
        """A key that goes by itself."""
        key = f"leased/{len(self._leased)}".encode()
        with self._cluster.client() as client:
            while True:
                try:
                    granted = client.grant_lease(LEASE_SECONDS)
                    self._leased[key] = time.monotonic()
                    client.put(key, "x", lease=granted)
                    break
                except EtcdError as error:
                    self.say(f"again, for a lease: {error}")

    def move(self, to: str, *, kill: bool) -> None:
        cluster, load = self._cluster, self._load
        lines = cycle(KILLED_AFTER)
        for kind in (to, self._kind):
            for name in list(cluster.members):
                self.lease()
                new = cluster.add(kind, killed_after=next(lines) if kill else 0)
                # Joined by a snapshot, etcd 3.5.1 knows no token until it is restarted.
                if kill or (cluster.user and kind in GO):
                    cluster.members[new].restart()
                cluster.check_hashes()
                cluster.remove(name)
                # Clients must find a member that stays before all that they know have gone.
                cluster.leaving[-1].wait()
                revision = cluster.check_hashes()
                pause, load.longest_pause = load.longest_pause, 0.0
                self.say(
                    f"{kind} {new} instead of {name}: same hash at revision {revision}; "
                    f"{len(load.acknowledged)} puts, longest pause {pause:.2f} s"
                )
                # The next step may change the leader, and so restart this step's lease again.
                last_end = max(self._leased.values()) + LEASE_SECONDS + LATE_SECONDS
                time.sleep(max(last_end - time.monotonic(), 0))

    def faults(self, puts: Watcher, leases: Watcher) -> list[str]:
        lost = self._load.lost()
        found = [f"lost {len(lost)} acknowledged puts: {sorted(lost)[:5]}"] if lost else []
        keys = [int(key.rpartition(b"/")[2]) for _, key, _ in puts.seen]
        if keys != sorted(set(keys)) or not set(self._load.acknowledged) <= set(keys):
            found.append("the watcher has missed changes, or seen them twice or out of order")
        ends = {key: at for kind, key, at in leases.seen if kind == "delete"}
        for key, granted in self._leased.items():
            lasted = ends.get(key, float("inf")) - granted
            if not LEASE_SECONDS - 0.5 < lasted < LEASE_SECONDS + LATE_SECONDS:
                found.append(f"a lease of {LEASE_SECONDS} s lasted {lasted:.1f} s")
        return found


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--kind", choices=GO, default="etcd-3.5.1")
    parser.add_argument("--to", choices=("trioetcd", *GO), default="trioetcd", help="and back")
    parser.add_argument("--tls", action="store_true", help="between members")
    parser.add_argument("--user", action="store_true", help="with authentication")
    parser.add_argument("--kill", action="store_true", help="kill -9 each new member twice")
    parser.add_argument(
        "--megabytes", type=int, default=0, help="that are there from the beginning"
    )
    options = parser.parse_args()
    flags = [f"--snapshot-count={SNAPSHOT_COUNT}", "--quota-backend-bytes=8000000000"]
    Server.ready_seconds = READY_SECONDS
    with tempfile.TemporaryDirectory() as directory:
        home = Path(directory)
        if options.tls:
            make_certificates(home / "certificates")
            flags += peer_flags(home / "certificates")
        members = home / "members"
        members.mkdir()
        scheme = "https" if options.tls else "http"
        with moving_cluster([options.kind] * 3, members, flags, scheme) as (cluster, load):
            run = Run(cluster, load, options.kind)
            if options.user:
                run.secure()
            if options.megabytes:
                run.fill(options.megabytes)
            puts, leases = Watcher(cluster, "load/"), Watcher(cluster, "leased/")
            puts.start()
            leases.start()
            run.move(options.to, kill=options.kill)
            load.stop()
            time.sleep(LATE_SECONDS)  # for the watchers
            puts.is_done = leases.is_done = True
            faults = run.faults(puts, leases)
            run.say("; ".join(faults) or f"none of {len(load.acknowledged)} puts is lost")
    return 1 if faults else 0


if __name__ == "__main__":
    sys.exit(main())
