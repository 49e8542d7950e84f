"""Builds the snapshot of a store that has been in use, from which any server can be started.

Building takes minutes.  To keep the result between runs, set TRIOETCD_USED_STORE to a folder.
"""

import os
from collections.abc import Iterable
from pathlib import Path

import trio

from tests.cli.ctl.users import enable_users
from tests.deploy.api_server import api_server
from tests.interop.processes import running
from trioetcd import Client, NodeSettings, open_client, open_node
from trioetcd.cli.ctl.batches import batches, run_parallel
from trioetcd.client import put

REVISIONS = 500_000
PODS, CONFIG_MAPS, USERS, DELETED, LEASES = 20_000, 10_000, 170_000, 20_000, 200
HOT_VERSIONS = 5000  # of `app/hot`, and of `app/was-hot`, which is deleted
EARLY = 1000  # a revision before the first key under `app/`
POD, CONFIG_MAP = "/registry/pods/default/web", "/registry/configmaps/default/report"
WRITERS = 500  # whose puts share a batch


def used_snapshot(scratch: Path) -> Path:
    path = Path(os.environ.get("TRIOETCD_USED_STORE", scratch)) / "used.db"
    if not path.exists():
        _run_kubernetes(scratch)
        with running("trioetcd", scratch / "store") as source:
            objects = trio.run(_all_keys, source.client_url)
        trio.run(_build, objects, scratch / "built", path)
    return path


def _run_kubernetes(home: Path) -> None:
    pod = {"metadata": {"name": "web"}, "spec": {"containers": [{"name": "web", "image": "web"}]}}
    config_map = {"metadata": {"name": "report"}, "data": {"text": "line\n" * 800}}
    with api_server(home) as server:
        server.request("POST", "/api/v1/namespaces/default/pods", pod)
        server.request("POST", "/api/v1/namespaces/default/configmaps", config_map)


async def _all_keys(url: str) -> dict[str, bytes]:
    async with open_client(url) as client:
        return {kv.key.decode(): kv.value for kv in await client.get_prefix("")}


async def _build(objects: dict[str, bytes], data_dir: Path, path: Path) -> None:
    settings = NodeSettings(data_dir=data_dir, fsync=False, bcrypt_cost=4)
    async with open_node(settings) as node, node.client() as client:
        await _put_singly(client, (("nodes/0", b"ready") for _ in range(EARLY)))
        await _put_together(client, objects.items())
        pods = (f"/registry/pods/team-{n % 50}/web-{n}" for n in range(PODS))
        await _put_together(client, ((key, objects[POD]) for key in pods))
        reports = (f"/registry/configmaps/ci/report-{n}" for n in range(CONFIG_MAPS))
        await _put_together(client, ((key, objects[CONFIG_MAP]) for key in reports))
        await _put_together(client, ((f"users/{n:06}", b"u" * 100) for n in range(USERS)))
        await _put_together(client, ((f"sessions/{n}", b"s" * 100) for n in range(DELETED)))
        await client.delete_prefix("sessions/")
        await _write_application(client)
        left = REVISIONS - (await client.put("nodes/0", "ready")).revision
        await _put_singly(client, ((f"nodes/{n % 1000}", b"ready" * 10) for n in range(left)))
        await enable_users(
            client, {"alice": ["app/"], **{f"user{n}": ["users/"] for n in range(20)}}
        )
        async with node.client(user="root", password="secret") as root:
            await root.maintenance.save_snapshot(path)


async def _write_application(client: Client) -> None:
    for key in ("app/config", "app/deleted", "app/config"):
        await client.put(key, "value")
    await client.delete("app/deleted")
    for key in ("app/hot", "app/was-hot"):
        await _put_singly(client, ((key, b"h" * 1000) for _ in range(HOT_VERSIONS)))
    await client.delete("app/was-hot")
    for number in range(1, LEASES + 1):
        await client.grant_lease(86_400, number)
        await client.put(f"locks/{number % 10}/{number:x}", "", lease_id=number)


async def _put_together(client: Client, pairs: Iterable[tuple[str, bytes]]) -> None:
    for batch in batches(pairs, lambda pair: len(pair[1])):
        await client.txn(then=[put(*pair) for pair in batch])


async def _put_singly(client: Client, pairs: Iterable[tuple[str, bytes]]) -> None:
    """Each put makes a revision."""
    await run_parallel(WRITERS, pairs, lambda pair: client.put(*pair))
