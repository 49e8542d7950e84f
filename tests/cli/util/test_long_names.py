"""Names of users and roles that are too long for LMDB, through everything that keeps them."""

import pytest

from tests.interop.processes import GO
from tests.interop.snapshots import restored
from tests.seams import open_node
from trioetcd import NodeSettings, open_client
from trioetcd.actors.apply.operation import header_field, tag_of, wrap
from trioetcd.actors.backend.buckets import MAX_NAME_BYTES
from trioetcd.client import Client
from trioetcd.server.node.running_node import RunningNode
from trioetcd.wire.errors import EtcdError
from trioetcd.wire.pb import etcdserverpb

LENGTHS = (1, 510, 511, 512, 600, 5000, MAX_NAME_BYTES)
PASSWORD = "correct horse"


def name_of(length: int, letter: str = "n") -> str:
    """One that begins as all the others do; of two-byte letters if it can be."""
    return "é" * (length // 2) if length == 600 else letter * length


async def fill(client: Client) -> None:
    for length in LENGTHS:
        name = name_of(length)
        await client.auth.add_role(name)
        await client.auth.grant(name, prefix="a", access="read")
        await client.auth.add_user(name, PASSWORD)
        await client.auth.grant_role(name, name)


async def check(client: Client, lengths: tuple[int, ...] = LENGTHS) -> None:
    names = sorted(name_of(length) for length in lengths)
    assert sorted(await client.auth.users()) == names
    assert sorted(await client.auth.roles()) == names
    for name in names:
        assert await client.auth.roles_of(name) == [name]
        assert len(await client.auth.permissions(name)) == 1


def settings_of(data_dir) -> NodeSettings:
    return NodeSettings(data_dir=data_dir, bcrypt_cost=4)


@pytest.mark.slow
async def test_they_survive_commits_and_restarts_and_can_be_removed(run, tmp_path):
    settings = settings_of(tmp_path / "data")
    async with open_node(settings) as node, node.client() as client:
        await fill(client)
        await node.parts.backend.flush()
    async with open_node(settings) as node, node.client() as client:
        await check(client)
        await client.auth.delete_user(name_of(512))
        await client.auth.delete_role(name_of(512))
        await node.parts.backend.flush()
    left = tuple(length for length in LENGTHS if length != 512)
    async with open_node(settings) as node, node.client() as client:
        await check(client, left)
        await client.auth.add_user(name_of(512), PASSWORD)
    done = run("verify", tmp_path / "data")
    assert (done.status, done.err) == (0, "")


@pytest.mark.slow
async def test_backups_hold_them_under_etcds_keys(run, tmp_path):
    async with open_node(settings_of(tmp_path / "data")) as node, node.client() as client:
        await fill(client)
        await client.maintenance.save_snapshot(tmp_path / "backup")
    restored = run("snapshot", "restore", tmp_path / "backup", "--data-dir", tmp_path / "restored")
    assert restored.status == 0, restored.err
    async with open_node(settings_of(tmp_path / "restored")) as node, node.client() as client:
        await check(client)
    assert run("verify", tmp_path / "restored").status == 0


@pytest.mark.parametrize("kind", GO)
@pytest.mark.realtime
async def test_data_converts_to_etcd_and_back(tmp_path, kind):
    async with open_node(settings_of(tmp_path / "ours")) as node, node.client() as client:
        await fill(client)
        await client.maintenance.save_snapshot(tmp_path / "ours.db")
    with restored(kind, tmp_path / "ours.db", tmp_path / "go") as server:
        async with open_client(f"http://{server.address}") as client:
            await check(client)
            await client.auth.delete_role(name_of(512))
            await client.auth.add_role(name_of(512))
            await client.auth.grant(name_of(512), prefix="a", access="read")
            await client.auth.grant_role(name_of(512), name_of(512))
            await client.maintenance.save_snapshot(tmp_path / "theirs.db")
    with restored("trioetcd", tmp_path / "theirs.db", tmp_path / "again") as server:
        async with open_client(f"http://{server.address}") as client:
            await check(client)


async def applied(node: RunningNode, entry: str, request) -> None:
    data = wrap(tag_of(entry), request.SerializeToString(), header_field(1 << 40))
    await node.parts.proposals.propose_entry(data)


@pytest.mark.slow
async def test_what_is_in_a_log_already_is_applied_whatever_its_length(tmp_path):
    """Releases of format 1 proposed names of any length."""
    settings, name = settings_of(tmp_path / "data"), "n" * 100_000
    async with open_node(settings) as node, node.client() as client:
        await client.put("a", "1")
        await applied(node, "auth_role_add", etcdserverpb.AuthRoleAddRequest(name=name))
        await node.parts.backend.flush()
    async with open_node(settings) as node, node.client() as client:
        assert list(await client.auth.roles()) == [name]
        assert (await client.get("a")).value == b"1"


async def test_longer_ones_are_refused_before_they_are_proposed():
    async with open_node() as node, node.client() as client:
        before = node.parts.core.log.last_index
        for add in (client.auth.add_role, lambda name: client.auth.add_user(name, PASSWORD)):
            for length in (MAX_NAME_BYTES + 1, 100_000):
                with pytest.raises(EtcdError, match="the limit is 32768"):
                    await add("n" * length)
        assert node.parts.core.log.last_index == before
