"""Builds a setup from real processes, and gives it the model's history."""

import shutil
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import trio

from tests.cli.ctl.users import enable_users
from tests.cli.tools.jobs.samples import make_dead, run_job
from tests.free_port import free_port
from tests.interop.crossing import model
from tests.interop.crossing.setups import ETCD_OF, Setup
from tests.interop.etcd_programs import program
from tests.interop.processes import GO, Server, clean_environment, serve_command
from tests.interop.proxy_process import ProxyProcess
from tests.wire.ca_files import Authority
from trioetcd import TLSSettings, blocking, op, open_client
from trioetcd.wire.pb import etcdserverpb

LEASES = {name: 0x7E570 + number for number, name in enumerate(model.PROGRAMS)}
LEASE_SECONDS = 3600
HELD, HOLDER = "app/held", 0xAB  # an election, and the lease of its leader


class _Gateway(Server):
    ready_line = "ready to proxy client requests"

    def _command(self) -> list[str]:
        own = ["gateway", "start", f"--listen-addr={self.address}"]
        return [*serve_command(self.kind)[:-1], *own, *self.flags]


class Deployment:
    """The setup's user connects to `urls`.  `root` is a client at a voter's port without TLS."""

    def __init__(self, setup: Setup, ours: str, home: Path, stack: ExitStack) -> None:
        """`ours` is the kind of trioetcd's processes.  `stack` kills all processes."""
        self.setup, self.home = setup, home
        self._ours, self._stack = ours, stack
        self._scheme = "https" if setup.transport == "tls" else "http"
        self._authority = Authority(home)
        self._pair = self._authority.issue("shared")
        self._url_of: dict[Server, str] = {}
        etcd = ETCD_OF.get(setup.version)
        kinds = {"trioetcd": [ours], "etcd": [etcd], "mixed": [etcd, ours]}[setup.server]
        self._voters = [self._member(kind, f"m{number}") for number, kind in enumerate(kinds)]
        peers = ",".join(f"{one.home.name}={one.peer_url}" for one in self._voters)
        self._initial_cluster = f"--initial-cluster={peers}"
        for voter in self._voters:
            voter.flags.append(self._initial_cluster)
        self._start_voters()
        url = self._voters[0].client_url
        trio.run(_fill, url)
        if setup.state == "restored":
            self._restore()
        self.urls = self._open_route()
        trio.run(_finish, url, setup)
        login = {} if setup.user == "nobody" else {"user": "root", "password": "secret"}
        self.root = stack.enter_context(blocking.open_client(url, **login))
        for member in self._url_of:  # this read waits until the member has caught up
            with blocking.open_client(member.client_url, **login) as client:
                client.get(model.HOT)

    @property
    def client_options(self) -> dict[str, Any]:
        options: dict[str, Any] = {}
        if self.setup.user != "nobody":
            options |= {"user": self.setup.user, "password": "secret"}
        if self.setup.transport == "tls":
            options["tls"] = TLSSettings(
                trusted_ca_file=self._authority.ca_file,
                cert_file=self._pair.cert_file,
                key_file=self._pair.key_file,
            )
        return options

    @property
    def access_flags(self) -> list[str]:
        user = [] if self.setup.user == "nobody" else [f"--user={self.setup.user}:secret"]
        return [*user, *self._tls_flags("cacert", "cert", "key")]

    def _tls_flags(self, *names: str) -> list[str]:
        files = self._authority.ca_file, self._pair.cert_file, self._pair.key_file
        flags = [f"--{name}={file}" for name, file in zip(names, files, strict=True)]
        return flags if self.setup.transport == "tls" else []

    def _member(self, kind: str, name: str, *flags: str) -> Server:
        member = Server(kind, self.home / name, flags, name=name)
        self._stack.callback(member.kill)
        url = self._url_of[member] = f"{self._scheme}://127.0.0.1:{free_port()}"
        member.flags += [
            f"--listen-client-urls={member.client_url},{url}",
            f"--advertise-client-urls={url}",
            "--unsafe-no-fsync",
            *self._tls_flags("trusted-ca-file", "cert-file", "key-file"),
        ]
        if self.setup.route == "grpc_only":
            member.flags.append(f"--listen-client-http-urls=http://127.0.0.1:{free_port()}")
        if kind not in GO:
            member.flags += [f"--reported-version={self.setup.version}.0", "--audit-log=audit.log"]
        return member

    def _start_voters(self) -> None:
        with ThreadPoolExecutor() as pool:
            list(pool.map(Server.start, self._voters))

    def _restore(self) -> None:
        """Restore all voters with the first one's tool."""
        first, snapshot = self._voters[0], self.home / "snapshot.db"
        with blocking.open_client(first.client_url) as client:
            client.maintenance.save_snapshot(snapshot)
        tool, exact = [*serve_command(first.kind)[:-1], "util"], ["--bump-revision=0"]
        if first.kind in GO:
            version, exact = self.setup.version, []
            tool = [program(version, "etcdctl" if version == "3.4" else "etcdutl")]
        for voter in self._voters:
            voter.kill()
            shutil.rmtree(voter.data_dir)
            flags = [f"--name={voter.home.name}", f"--data-dir={voter.data_dir}"]
            flags += [f"--initial-advertise-peer-urls={voter.peer_url}", self._initial_cluster]
            command = [*tool, "snapshot", "restore", snapshot, *flags, *exact]
            subprocess.run(
                command, check=True, capture_output=True, cwd=self.home, env=clean_environment()
            )
        self._start_voters()

    def _open_route(self) -> list[str]:
        route, urls = self.setup.route, list(self._url_of.values())
        if route in ("direct", "grpc_only"):
            return urls
        if route == "replica":
            join = f"--join={self._voters[0].client_url}"
            replica = self._member(self._ours, route, "--replica", join)
            replica.start()
            return [self._url_of[replica]]
        flags = [f"--endpoints={','.join(urls)}"]
        if route == "gateway":
            front: Server = _Gateway(self._ours, self.home / route, flags)
        else:
            flags += self._tls_flags("cacert", "cert", "key")
            flags += self._tls_flags("trusted-ca-file", "cert-file", "key-file")
            kind = self._ours if route == "proxy" else "etcd-3.5.1"
            front = ProxyProcess(kind, self.home / route, flags)
        self._stack.callback(front.kill)
        front.start()
        return [f"{self._scheme}://{front.address}"]


async def _fill(url: str) -> None:
    """Write the model's history, and then leases, dead letters and schedules."""
    async with open_client(url) as client:
        for revision, changes in enumerate(model.HISTORY, 2):
            writes = [op.delete(k) if v is None else op.put(k, v) for k, v in changes.items()]
            assert (await client.txn(then=writes)).revision == revision
        await client.grant_lease(LEASE_SECONDS, HOLDER)
        await client.put(f"{HELD}/{HOLDER:x}", "leader", lease_id=HOLDER)
        for name, lease_id in LEASES.items():
            await client.grant_lease(LEASE_SECONDS, lease_id)
            await client.put(f"{model.own_prefix(name)}leased", "old", lease_id=lease_id)
            jobs = client.namespace(f"app/{name}/jobs/")
            for queue in ("mails", "spam"):
                await make_dead(jobs.queue(queue, max_attempts=1), "letter")
            await run_job(jobs, "report")
            await run_job(jobs, "weekly")
            await jobs.schedule_control("weekly").pause()


async def _finish(url: str, setup: Setup) -> None:
    async with open_client(url) as client:
        if setup.state == "compacted":
            await client.compact(model.COMPACTED, physical=True)
        if setup.state == "nospace":
            member_id = (await client.maintenance.status()).member_id
            alarm = etcdserverpb.AlarmRequest(
                action="ACTIVATE", memberID=member_id, alarm="NOSPACE"
            )
            await client.call("/etcdserverpb.Maintenance/Alarm", alarm, etcdserverpb.AlarmResponse)
        if setup.user != "nobody":
            await client.auth.add_user("reader", "secret")
            await client.auth.add_role("reader")
            await client.auth.grant_role("reader", "reader")
            await client.auth.grant("reader", prefix=model.PERMITTED, access="read")
            await enable_users(client, {"writer": [model.PERMITTED]})
