"""A cluster of three processes, whose member m0 is equipped for a fault."""

import datetime
from collections.abc import AsyncIterator
from contextlib import ExitStack, asynccontextmanager
from enum import Flag, auto
from functools import partial
from pathlib import Path

import trio

from tests.cli.ctl.terminal import Printed, Terminal
from tests.free_port import free_port
from tests.system.cluster import Cluster, Member, cluster_of
from tests.system.volumes import mounted
from trioetcd.cli.proxies.tcp_proxy import Proxy, Remote
from trioetcd.cli.util.certificates import KeyPair, authority, issue, new_key
from trioetcd.wire.net.network import RealNetwork
from trioetcd.wire.support.log import NullLog
from trioetcd.wire.support.tasks import background_tasks

VICTIM, HEALTHY = "m0", ("m1", "m2")
CERTIFICATE_DAYS = 400


class Needs(Flag):
    NOTHING = 0
    VOLUME = auto()  # the victim's data directory is on a file system of its own
    LOG_ELSEWHERE = auto()
    TLS = auto()
    BACKUP = auto()
    USERS = auto()
    BALANCER = auto()  # the observers' only endpoint gives each connection to the next member
    HTTP_ELSEWHERE = auto()  # the client URLs serve only gRPC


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
        self.http_ports = {name: one.client_port for name, one in cluster.members.items()}
        self.balancer = ""  # its URL
        self.ids: dict[str, str] = {}
        self.flags: list[str] = []  # of `ctl`, apart from the endpoints

    def endpoints(self, *names: str) -> str:
        if self.balancer and not names:
            return self.balancer
        return ",".join(self.urls[name] for name in names or self.urls)

    async def ctl(self, line: str, *names: str, stdin: bytes = b"") -> Printed:
        """Run a command at these members, or else at all."""
        endpoints = f"--endpoints={self.endpoints(*names)}"
        return await Terminal(None).run(endpoints, *self.flags, *line.split(), stdin=stdin)

    def with_names(self, text: str) -> str:
        """Replace the members' IDs and URLs by their names."""
        peer_urls = [(name, one.peer_url) for name, one in self.cluster.members.items()]
        for name, alias in (*self.ids.items(), *self.urls.items(), *peer_urls):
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

    def use_http_ports(self) -> None:
        for name, member in self.cluster.members.items():
            port = self.http_ports[name] = free_port()
            member.flags.append(f"--listen-client-http-urls=http://127.0.0.1:{port}")

    async def use_balancer(self, nursery: trio.Nursery) -> None:
        remotes = [Remote(one.address) for one in self.cluster.members.values()]
        proxy, port = Proxy(remotes, 0, RealNetwork(), NullLog()), free_port()
        await nursery.start(partial(trio.serve_tcp, proxy.serve, port, host="127.0.0.1"))
        self.balancer = f"http://127.0.0.1:{port}"

    async def use_users(self) -> None:
        for line in ("user add root:secret", "auth enable"):
            done = await self.ctl(line)
            assert done.status == 0, done
        self.flags.append("--user=root:secret")


@asynccontextmanager
async def open_site(kind: str, home: Path, needs: Needs, role: str) -> AsyncIterator[Site]:
    """`role` is the victim's: "leader" or "follower"."""
    with ExitStack() as volumes:
        async with (
            cluster_of(kind, home, size=0, flags=["--bcrypt-cost=4"]) as cluster,
            background_tasks() as nursery,
        ):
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
            if Needs.HTTP_ELSEWHERE in needs:
                site.use_http_ports()
            for member in cluster.members.values():
                member.start()
            await cluster.move_leader(cluster.members[VICTIM if role == "leader" else HEALTHY[0]])
            for line in (await site.ctl("member list --command-timeout=1m")).out.splitlines():
                number, _, name, *_ = line.split(", ")
                site.ids[name] = number
            if Needs.USERS in needs:
                await site.use_users()
            if Needs.BALANCER in needs:
                await site.use_balancer(nursery)
            yield site
