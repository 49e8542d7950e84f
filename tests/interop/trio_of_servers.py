"""Three servers that make a cluster, each of which can be started, killed and looked at."""

import json
import time
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

from tests.free_port import free_port
from tests.interop.processes import READY_SECONDS, Server
from tests.interop.secure_server import SecureServer
from tests.polling import assert_in_time

NAMES = ("a", "b", "c")
LOOK_SECONDS = 0.05  # between two looks


class Trio:
    """Three members; a member's own flags come last, and count."""

    def __init__(
        self,
        home: Path,
        scheme: str = "http",
        kind: str = "trioetcd",
        certificates: Path | None = None,
    ) -> None:
        """With `certificates`, clients come over TLS."""
        self.home = home
        self.kind = kind
        self.certificates = certificates
        self.urls = {name: f"{scheme}://127.0.0.1:{free_port()}" for name in NAMES}

    @property
    def initial(self) -> str:
        return ",".join(f"{name}={url}" for name, url in self.urls.items())

    def member(self, name: str, *flags: str) -> Server:
        url = self.urls[name]
        given = {
            "listen-peer-urls": url,
            "initial-advertise-peer-urls": url,
            "initial-cluster": self.initial,
        }
        base = [f"--{flag}={value}" for flag, value in given.items()]
        flags = (*base, *flags)
        if self.certificates is not None:
            return SecureServer(
                self.kind, self.home / name, self.certificates, flags, name=name, asks=False
            )
        return Server(self.kind, self.home / name, flags, name=name)


@contextmanager
def started(members: Sequence[Server]) -> Iterator[Sequence[Server]]:
    """All at once: one alone would wait for the others."""
    try:
        with ThreadPoolExecutor(len(members)) as pool:
            list(pool.map(Server.start, members))
        yield members
    finally:
        for member in members:
            member.kill()


def until_one_leads(members: Sequence[Server], *flags: str, version: str = "3.4") -> Server:
    """The leader, once all of these take it for that, and it is one of them.

    `flags` and `version` are etcdctl's.
    """
    deadline = time.monotonic() + READY_SECONDS
    while True:
        shown = [
            member.etcdctl(*flags, "endpoint", "status", "-w", "json", version=version, check=False)
            for member in members
        ]
        if all(done.returncode == 0 for done in shown):
            statuses = [json.loads(done.stdout)[0]["Status"] for done in shown]
            leaders = {status.get("leader", 0) for status in statuses}
            ids = [status["header"]["member_id"] for status in statuses]
            if len(leaders) == 1 and leaders <= set(ids):
                return members[ids.index(leaders.pop())]
        assert_in_time(time.monotonic() < deadline, f"no leader: {shown}")
        time.sleep(LOOK_SECONDS)
