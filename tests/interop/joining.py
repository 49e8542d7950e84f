"""Joins members to a cluster of real processes, and replaces one of them."""

from pathlib import Path

from tests.interop.processes import Server, running

ROOT = "--user=root:secret"


def voters(server: Server, *flags: str) -> list[str]:
    listed = server.etcdctl(*flags, "member", "list").stdout
    rows = [line.split(", ") for line in listed.splitlines()]
    return sorted(row[2] for row in rows if row[5] == "false")


def join_and_replace(kind: str, home: Path, *flags: str) -> None:
    """Two members join one of `kind` that has users, and one of them is replaced."""
    with running(kind, home / "a", ["--strict-reconfig-check=false"], name="a") as seed:
        seed.etcdctl("put", "greeting", "hello")
        seed.etcdctl("user", "add", "root:secret")
        seed.etcdctl("user", "grant-role", "root", "root")
        seed.etcdctl("auth", "enable")
        given = [f"--join=http://{seed.address}", "--join-user=root", "--replace", *flags]
        how = {"environment": {"ETCD_JOIN_PASSWORD": "secret"}}
        with running("trioetcd", home / "b", given, name="b", **how):
            with running("trioetcd", home / "lost", given, name="c", **how):
                assert voters(seed, ROOT) == ["a", "b", "c"]
            with running("trioetcd", home / "c", given, name="c", **how) as last:
                assert voters(seed, ROOT) == ["a", "b", "c"]
                assert last.etcdctl(ROOT, "get", "greeting").stdout == "greeting\nhello\n"
                assert not any("secret" in line for line in last.log)
