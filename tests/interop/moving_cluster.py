"""A cluster whose members are replaced one by one by others, under a load of puts.

with moving_cluster(["etcd-3.5.1"] * 3, tmp_path) as (cluster, load):
    cluster.replace("m1", "trioetcd")
    cluster.check_hashes()
    load.stop()
    assert not load.lost()
"""

import json
import subprocess
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any
from urllib.request import urlopen

import trioetcd.blocking
from tests.free_port import free_port
from tests.interop.peer_cut import PeerCut
from tests.interop.processes import GO, Server
from tests.polling import assert_in_time, late_means, retry
from tests.sim.checks.violations import Divergence
from trioetcd import op
from trioetcd.errors import EtcdError

LOOK_SECONDS = 0.1
HASH_SECONDS = 120  # for a member to hash a large database
PREFIX = "load/"


class MovingCluster:
    """Its members by name; each new one has a name that was never used."""

    def __init__(self, home: Path, flags: Sequence[str] = (), scheme: str = "http") -> None:
        """`flags` are every member's, `scheme` that of their peer URLs."""
        self.home = home
        self.scheme = scheme
        self.user: dict[str, str] = {}  # for clients: `user` and `password`
        self.flags = flags
        self.release = ""  # of the Go members
        self.members: dict[str, Server] = {}
        self.leaving: list[Server] = []  # removed; each ends some seconds later
        self.urls: dict[str, str] = {}
        self.cut: PeerCut | None = None  # to be set before there are members

    def begin(self, kinds: Sequence[str]) -> None:
        """Members m1, m2, … at once."""
        self.release = next(kind for kind in kinds if kind in GO).removeprefix("etcd-")
        names = [f"m{number}" for number in range(1, len(kinds) + 1)]
        self.urls = {name: f"{self.scheme}://127.0.0.1:{free_port()}" for name in names}
        servers = [self._server(name, kind) for name, kind in zip(names, kinds, strict=True)]
        with ThreadPoolExecutor(len(names)) as pool:
            list(pool.map(Server.start, servers))

    def _server(self, name: str, kind: str, *flags: str) -> Server:
        url = self.urls[name]
        cluster = ",".join(f"{other}={url}" for other, url in self.urls.items())
        listen = url
        if self.cut is not None:
            port = free_port()
            listen = f"http://127.0.0.1:{port}"
            self.cut.listen(int(url.rpartition(":")[2]), port, is_etcd=kind in GO)
        given = [
            f"--listen-peer-urls={listen}",
            f"--initial-advertise-peer-urls={url}",
            f"--initial-cluster={cluster}",
            "--strict-reconfig-check=false",  # else each change waits 5 s
            *flags,
            *self.flags,
        ]
        if kind == "trioetcd":  # or the cluster's version rises when the last Go member leaves
            given.append(f"--reported-version={self.release}")
        self.members[name] = Server(kind, self.home / name, given, name=name)
        return self.members[name]

    @property
    def endpoints(self) -> list[str]:
        return [f"http://{server.address}" for server in list(self.members.values())]

    @property
    def any(self) -> Server:
        return next(iter(self.members.values()))

    def etcdctl(self, *arguments: str, server: Server | None = None) -> str:
        """Run by the cluster's user, against one member; what it prints."""
        user = [f"--user={self.user['user']}:{self.user['password']}"] if self.user else []
        return (server or self.any).etcdctl(*user, *arguments).stdout

    @contextmanager
    def client(self) -> Iterator[Any]:
        with trioetcd.blocking.open_client(*self.endpoints, **self.user) as client:
            yield client

    # -- Changes

    def add(self, kind: str, *how: str, killed_after: int = 0) -> str:
        """`member add`, with these flags, and start the new member; its name.

        With `killed_after` it is killed once before, when its log has so many lines.
        """
        name = f"m{len(list(self.home.iterdir())) + 1}"
        url = f"{self.scheme}://127.0.0.1:{free_port()}"

        def ask() -> None:  # what timed out may be done nevertheless
            if url not in self.etcdctl("member", "list"):
                self.etcdctl("member", "add", name, f"--peer-urls={url}", *how)

        self._until(ask)
        self.urls[name] = url
        server = self._server(name, kind, "--initial-cluster-state=existing")
        del self.members[name]  # clients do not know it yet
        try:
            if killed_after:
                server.kill_while_starting(killed_after)
            server.start()
        except BaseException:
            server.kill()
            raise
        self.members[name] = server
        return name

    def remove(self, name: str) -> None:
        """`member remove`, asked of another member; the process ends by itself: see `leaving`.

        A leader gives the leadership away before, as the manual says.
        """
        server = self.members.pop(name)
        member = self.ids()[name]
        with suppress(subprocess.CalledProcessError):  # it does not lead
            self.etcdctl("move-leader", self.ids()[next(reversed(self.members))], server=server)

        def ask() -> None:
            if member in self.etcdctl("member", "list"):
                self.etcdctl("member", "remove", member)

        self._until(ask)
        del self.urls[name]
        self.leaving.append(server)

    def force(self, name: str, *flags: str) -> None:
        """Kill all members, and start this one alone with --force-new-cluster."""
        kind = self.members[name].kind
        while self.members:
            self.members.popitem()[1].kill()
        self.urls = {name: self.urls[name]}
        self._server(name, kind, "--force-new-cluster", *flags).start()

    def lead(self, name: str) -> None:
        """Have this member lead."""
        wanted = self.ids()[name]

        def move() -> None:
            status = json.loads(self.etcdctl("endpoint", "status", "-w", "json"))[0]["Status"]
            leader = f"{status['leader']:x}"
            if leader != wanted:
                [old] = [name for name, member in self.ids().items() if member == leader]
                self.etcdctl("move-leader", wanted, server=self.members[old])

        self._until(move)

    def wait_for_version(self) -> None:
        """Wait until every member knows the cluster's version, on which some entries depend."""

        def check() -> None:
            for server in self.members.values():
                with urlopen(f"http://{server.address}/version") as response:
                    version = json.load(response)["etcdcluster"]
                assert_in_time(version[:3] == self.release[:3], f"the version is still {version}")

        self._until(check)

    def replace(self, name: str, kind: str) -> str:
        """Add a member of `kind`, and remove this one; the new name."""
        new = self.add(kind)
        self.remove(name)
        return new

    def ids(self) -> dict[str, str]:
        shown = json.loads(self._until(lambda: self.etcdctl("member", "list", "-w", "json")))
        return {member.get("name", ""): f"{member['ID']:x}" for member in shown["members"]}

    def _until[T](self, done: Callable[[], T]) -> T:
        """Again while the cluster refuses it for its health's sake, or is busy."""
        try:
            return retry(done, Exception, Server.ready_seconds, interval=LOOK_SECONDS)
        except Exception as error:
            error.add_note(str(getattr(error.__cause__, "stderr", "")))
            raise

    # -- What it holds

    def check_hashes(self) -> int:
        """All members hold the same at the same revision, which is returned."""
        status = json.loads(self._until(lambda: self.etcdctl("endpoint", "status", "-w", "json")))
        revision = int(status[0]["Status"]["header"]["revision"])
        hashes: dict[str, int] = {}

        def ask(name: str, server: Server) -> None:
            at = f"--rev={revision}"
            limit = f"--command-timeout={HASH_SECONDS}s"
            shown = self.etcdctl("endpoint", "hashkv", at, limit, "-w", "json", server=server)
            hashes[name] = json.loads(shown)[0]["HashKV"]["hash"]

        with late_means(Divergence):  # a member that has lost a write never reaches the revision
            for name, server in self.members.items():
                self._until(lambda name=name, server=server: ask(name, server))
        assert len(set(hashes.values())) == 1, f"at revision {revision}: {hashes}"
        return revision


class Puts:
    """Puts numbered keys, one after the other, and knows which were acknowledged.

    Every second one is put by a transaction.
    """

    def __init__(self, cluster: MovingCluster) -> None:
        self._cluster = cluster
        self._stopped = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)
        self.acknowledged: list[int] = []
        self.is_under_way = threading.Event()  # the first one is acknowledged
        self.longest_pause = 0.0  # seconds between two acknowledged puts

    def _run(self) -> None:
        number, last = 0, time.monotonic()
        while not self._stopped.is_set():
            try:
                with self._cluster.client() as client:
                    known = self._cluster.endpoints
                    while not self._stopped.is_set() and known == self._cluster.endpoints:
                        number += 1
                        key = f"{PREFIX}{number}"
                        if number % 2:
                            client.put(key, str(number))
                        else:
                            done = client.txn([op.key(key).is_absent], [op.put(key, str(number))])
                            assert done.succeeded
                        now = time.monotonic()
                        self.longest_pause = max(self.longest_pause, now - last)
                        last = now
                        self.acknowledged.append(number)
                        self.is_under_way.set()
                        time.sleep(0.002)
            except EtcdError, OSError:
                pass  # the next number, with another client

    def start(self) -> None:
        self._thread.start()

    def stop(self) -> None:
        self._stopped.set()
        self._thread.join()

    def lost(self) -> set[int]:
        """Acknowledged puts that are not there."""
        shown = self._cluster.etcdctl("get", "--prefix", PREFIX, "--keys-only")
        there = {int(key.removeprefix(PREFIX)) for key in shown.split()}
        return set(self.acknowledged) - there


@contextmanager
def moving_cluster(
    kinds: Sequence[str],
    home: Path,
    flags: Sequence[str] = (),
    scheme: str = "http",
    cut: PeerCut | None = None,
) -> Iterator[tuple[MovingCluster, Puts]]:
    """A cluster of these kinds, and the load on it, which goes on until it is stopped."""
    cluster = MovingCluster(home, flags, scheme)
    cluster.cut = cut
    load = Puts(cluster)
    try:
        cluster.begin(kinds)
        load.start()
        yield cluster, load
        for server in cluster.leaving:
            server.wait()
    except Exception as error:
        for name, server in cluster.members.items():
            error.add_note(f"{name}, {server.kind}:\n" + "\n".join(list(server.log)[-8:]))
        raise
    finally:
        load.stop()
        for server in [*cluster.leaving, *cluster.members.values()]:
            server.kill()


def peer_flags(folder: Path) -> list[str]:
    """For TLS between members, with the files of `make_certificates`."""
    return [
        f"--peer-cert-file={folder}/etcd.pem",
        f"--peer-key-file={folder}/etcd-key.pem",
        f"--peer-trusted-ca-file={folder}/ca.pem",
        "--peer-client-cert-auth",
    ]
