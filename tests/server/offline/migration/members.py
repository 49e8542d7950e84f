"""Members that are served by etcd and by trioetcd in turn."""

import json
from typing import Any

from tests.interop.processes import Server


def seen(server: Server, *user: str) -> dict[str, Any]:
    """What must be the same, whatever program serves it."""

    def said(*words: str) -> str:
        return server.etcdctl(*user, *words).stdout

    (status,) = json.loads(said("endpoint", "status", "-w", "json"))
    header = status["Status"]["header"]
    return {
        "ids": (header["cluster_id"], header["member_id"]),
        "revision": header["revision"],
        "hash": said("endpoint", "hashkv"),
        "members": said("member", "list"),
        "leases": sorted(said("lease", "list").splitlines()),
    }


def write(server: Server, key: str, *user: str) -> None:
    lease = server.etcdctl(*user, "lease", "grant", "1000").stdout.split()[1]
    server.etcdctl(*user, "put", f"{key}/leased", "x", f"--lease={lease}")
    for number in range(3):
        server.etcdctl(*user, "put", f"{key}/{number}", "value")
    server.etcdctl(*user, "del", f"{key}/1")


def continued_as(server: Server, kind: str) -> None:
    """With the same flags, but for those that say where it is."""
    server.kind = kind
    server.start()
