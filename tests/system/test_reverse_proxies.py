"""The client behind real nginx, HAProxy and Traefik, which answer pings themselves.

Each test has a client behind every proxy at once, because it mostly waits.
"""

import json
import signal
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio

from tests.free_port import free_port
from tests.interop.processes import KINDS
from tests.interop.reverse_proxies import HAPROXY, NGINX
from tests.polling import until
from tests.prerequisites import require_program
from tests.system.cluster import PATIENCE, cluster_of
from tests.system.proxy import LOST
from trioetcd import Client, EtcdError, NoAnswer, open_client
from trioetcd.wire.support.tasks import background_tasks

pytestmark = pytest.mark.parametrize("kind", [KINDS[0], KINDS[-1]])
BALANCER = """
global
    maxconn 100
listen members
    mode tcp
    balance roundrobin
    bind 127.0.0.1:{port}
"""


def command_of(name: str, port: int, backends: list[int], home: Path) -> list[str | Path]:
    """Write the configuration of a proxy, and return the command that runs it."""
    path = home / f"{name}.yaml"  # Traefik needs the suffix
    if name == "nginx":
        path.write_text(NGINX.format(port=port, backend=backends[0]))
        return [require_program(name), "-p", home, "-e", "stderr", "-c", path]
    if name == "traefik":
        routers = {"e": {"rule": "PathPrefix(`/`)", "service": "e"}}
        service = {"loadBalancer": {"servers": [{"url": f"h2c://127.0.0.1:{backends[0]}"}]}}
        path.write_text(json.dumps({"http": {"routers": routers, "services": {"e": service}}}))
        offline = ["--global.checknewversion=false", "--global.sendanonymoususage=false"]
        flags = [f"--entrypoints.e.address=127.0.0.1:{port}", f"--providers.file.filename={path}"]
        return [require_program(name), *offline, *flags]
    servers = "".join(f"    server m{one} 127.0.0.1:{one}\n" for one in backends)
    template = HAPROXY if name == "haproxy" else BALANCER + servers
    path.write_text(template.format(port=port, backend=backends[0]))
    return [require_program("haproxy"), "-db", "-f", path]


@asynccontextmanager
async def client_behind(name: str, backends: list[int], home: Path) -> AsyncIterator[Client]:
    async def responds() -> bool:
        with suppress(EtcdError):
            await client.get("a")
            return True
        return False

    port = free_port()
    async with background_tasks() as nursery, open_client(f"127.0.0.1:{port}") as client:
        await nursery.start(trio.run_process, command_of(name, port, backends, home))
        await until(responds, PATIENCE, f"{name} forwards")
        yield client


@pytest.mark.core("trioetcd")
async def test_caches_and_reads_get_through_a_freeze_and_a_restart(kind: str, tmp_path: Path):
    async def keep_reading(client: Client) -> None:
        while True:
            with suppress(NoAnswer):
                await client.get("a")

    async def are_stale() -> bool:
        return all(cache.staleness for cache in caches)

    async def are_current() -> bool:
        return all("a" in cache and not cache.staleness for cache in caches)

    async with cluster_of(kind, tmp_path, 1) as cluster, AsyncExitStack() as stack:
        [member], enter = cluster.running, stack.enter_async_context
        names = "nginx", "haproxy", "traefik"
        clients = [await enter(client_behind(one, [member.client_port], tmp_path)) for one in names]
        caches = [await enter(client.cache("a")) for client in clients]
        member.send(signal.SIGSTOP)
        await until(are_stale, 13, "the caches notice the freeze")
        member.send(signal.SIGCONT)
        async with background_tasks() as readers:
            for client in clients:
                readers.start_soon(keep_reading, client)
                await client.get("a")
            await member.end()
            member.start()
            await cluster.leader()
        await clients[0].put("a", "1")
        await until(are_current, PATIENCE, "the caches catch up")


async def test_a_lock_behind_a_load_balancer_outlasts_a_partition(kind: str, tmp_path: Path):
    async with cluster_of(kind, tmp_path) as cluster:
        sick = await cluster.follower()
        ports = [one.client_port for one in sorted(cluster.running, key=lambda m: m is not sick)]
        async with client_behind("tcp", ports, tmp_path) as client, client.lock("a", ttl=8) as lock:
            before = (await client._keep_alive_response(lock.lease.id)).header.member_id
            cluster.network.isolate([sick.name], cluster.members, LOST)
            await trio.sleep(lock.lease.ttl)
            assert (await client._keep_alive_response(lock.lease.id)).header.member_id != before
