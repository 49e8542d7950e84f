"""A cluster of three processes, whose member m0 is equipped for a fault."""

from __future__ import annotations

import datetime
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from enum import Flag, auto
from pathlib import Path

from tests.cli.ctl.terminal import Printed, Terminal
from tests.free_port import free_port
from tests.system.cluster import Cluster, Member, cluster_of
from tests.system.volumes import mounted
from trioetcd.cli.util.certificates import KeyPair, authority, issue, new_key

VICTIM, HEALTHY = "m0", ("m1", "m2")
CERTIFICATE_DAYS = 400


class Needs(Flag):
    NOTHING = 0
    VOLUME = auto()  # the victim's data directory is on a file system of its own
    LOG_ELSEWHERE = auto()
    TLS = auto()
    BACKUP = auto()
    USERS = auto()


def new_authority() -> KeyPair:
    return authority("ca", "ecdsa", 3 * CERTIFICATE_DAYS, _ago(CERTIFICATE_DAYS + 1))


def _ago(days: float) -> datetime.datetime:
    return datetime.datetime.now(datetime.UTC) - datetime.timedelta(days=days)


class Site:
    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.victim = cluster.members[VICTIM]
        self.volume = cluster.home / "volume"
        self.ca = new_authority()
        self.urls = {
            name: f"http://127.0.0.1:{one.client_port}" for name, one in cluster.members.items()
        }
        self.ids: dict[str, str] = {}
        self.flags: list[str] = []  # of `ctl`, apart from the endpoints

    def endpoints(self, *names: str) -> str:
        return ",".join(self.urls[name] for name in names or self.urls)

    async def ctl(self, line: str, *names: str, stdin: bytes = b"") -> Printed:
        """Run a command at these members, or else at all."""
        endpoints = f"--endpoints={self.endpoints(*names)}"
        return await Terminal(None).run(endpoints, *self.flags, *line.split(), stdin=stdin)

    def with_names(self, text: str) -> str:
        """Replace the members' IDs and client URLs by their names."""
        for name, alias in (*self.ids.items(), *self.urls.items()):
            text = text.replace(alias, name)
        return text

    def certify(self, member: Member, port: str, ca: KeyPair, age_days: float = 0) -> None:
        """Install a certificate for the "client" or the "peer" port."""
        key, hosts, then = new_key("ecdsa"), ["127.0.0.1"], _ago(age_days)
        pair = issue(ca, member.name, hosts, server=True, key=key, days=CERTIFICATE_DAYS, now=then)
        (member.home / "incoming").write_bytes(pair.certificate + pair.key)
        (member.home / "incoming").replace(member.home / f"{port}.pem")

    def use_tls(self) -> None:
        """The plain client ports stay, for Prometheus and for the test itself."""
        ca, members = self.cluster.home / "ca.pem", self.cluster.members
        ca.write_bytes(self.ca.certificate)
        self.flags.append(f"--cacert={ca}")
        peers = {name: f"https://127.0.0.1:{one.proxy_port}" for name, one in members.items()}
        for name, member in members.items():
            plain, self.urls[name] = self.urls[name], f"https://127.0.0.1:{free_port()}"
            for port, prefix in ("client", ""), ("peer", "peer-"):
                self.certify(member, port, self.ca)
                member.flags += [f"--{prefix}{kind}-file={port}.pem" for kind in ("cert", "key")]
            member.flags += [
                f"--listen-client-urls={plain},{self.urls[name]}",
                f"--advertise-client-urls={self.urls[name]}",
                f"--listen-peer-urls=https://127.0.0.1:{member.peer_port}",
                f"--initial-advertise-peer-urls={peers[name]}",
                "--initial-cluster=" + ",".join(map("=".join, peers.items())),
                f"--peer-trusted-ca-file={ca}",
                "--peer-client-cert-auth",
            ]

    def use_backup(self) -> None:
        """All members name the same path, which leads through a link of their own, like a mount."""
        (self.cluster.home / "archive").mkdir()
        for member in self.cluster.members.values():
            (member.home / "mount").symlink_to(self.cluster.home / "archive")
            member.flags.append("--backup-to=/proc/self/cwd/mount/backup")

    async def use_users(self) -> None:
        for line in ("user add root:secret", "auth enable"):
            done = await self.ctl(line)
            assert done.status == 0, done
        self.flags.append("--user=root:secret")


@asynccontextmanager
async def open_site(kind: str, home: Path, needs: Needs, role: str) -> AsyncIterator[Site]:
    """`role` is the victim's: "leader" or "follower"."""
    with ExitStack() as volumes:
        async with cluster_of(kind, home, size=0, flags=["--bcrypt-cost=4"]) as cluster:
            for name in (VICTIM, *HEALTHY):
                (await cluster.add(name)).home.mkdir()
            site = Site(cluster)
            if Needs.VOLUME in needs:
                volume = volumes.enter_context(mounted(home, "ext4"))
                site.victim.flags.append(f"--data-dir={volume}/data")
            if Needs.LOG_ELSEWHERE in needs:
                site.victim.flags.append(f"--wal-dir={site.victim.home}/wal")
            if Needs.TLS in needs:
                site.use_tls()
            if Needs.BACKUP in needs:
                site.use_backup()
            for member in cluster.members.values():
                member.start()
            await cluster.move_leader(cluster.members[VICTIM if role == "leader" else HEALTHY[0]])
            for line in (await site.ctl("member list --command-timeout=1m")).out.splitlines():
                number, _, name, *_ = line.split(", ")
                site.ids[name] = number
            if Needs.USERS in needs:
                await site.use_users()
            yield site
