"""`undo --from` and `history --from` reach the timeline from before `--force-new-cluster`."""

import json
import shutil
import time
from contextlib import asynccontextmanager

import pytest

from tests.cli.ctl.terminal import Terminal, say
from tests.cli.tools.archive_files import archived
from tests.free_port import free_port
from tests.polling import until
from trioetcd import NodeSettings, open_node
from trioetcd.server.offline.archive.clocks import APART_SECONDS

pytestmark = pytest.mark.slow


class Member:
    """One data directory, which is started several times."""

    def __init__(self, folder) -> None:
        self.data, self.archive = folder / "data", folder / "archive"
        self.destination = self.archive  # of its own backup
        self._peer_url = f"http://127.0.0.1:{free_port()}"
        self._endpoint = ""

    @asynccontextmanager
    async def running(self, *, has_backup=True, **settings):
        backup = {"backup_to": str(self.destination)} if has_backup else {}
        settings = NodeSettings(
            data_dir=self.data, peer_urls=[self._peer_url], fsync=False, **backup, **settings
        )
        async with (
            open_node(settings, listen=["http://127.0.0.1:0"]) as node,
            node.client() as client,
        ):
            self._endpoint = f"--endpoints={node.client_urls[0]}"
            if has_backup:
                await archived(self.destination, (await client.put("started", "")).revision)
            yield client

    async def ctl(self, *words: str) -> str:
        return await say(Terminal(None), self._endpoint, *words)

    async def undo(self, revision: int):
        words = "undo", "app/", "--yes", "--from", str(self.archive), f"--to={revision}"
        return await Terminal(None).run(self._endpoint, *words)

    async def lose_quorum(self) -> None:
        async with self.running(has_backup=False):
            absent = f"--peer-urls=http://127.0.0.1:{free_port()}"
            await self.ctl("member", "add", "absent", absent)

    async def versions(self, key: str) -> list[int]:
        listed = await self.ctl("history", key, "-w", "json", "--from", str(self.archive))
        return [one["revision"] for one in json.loads(listed)]


@pytest.mark.parametrize("forces", [1, 2])
async def test_a_survivor_that_was_behind_reads_its_past_and_gets_lost_writes_back(
    tmp_path, forces
):
    member = Member(tmp_path)
    async with member.running() as client:
        kept = [(await client.put("app/kept", value)).revision for value in ("1", "2")]
        gone = [(await client.put("app/gone", "1")).revision]
        gone.append((await client.delete("app/gone")).revision)
        await archived(member.archive, gone[-1])
    shutil.copytree(member.data, tmp_path / "behind")
    async with member.running() as client:
        await client.put("app/brief", "lost")
        await client.delete("app/brief")
        await client.put("app/gone", "lost")
        await client.delete("app/gone")
        await client.put("app/kept", "lost")
        lost = (await client.put("app/gone", "lost")).revision
        await archived(member.archive, lost)
    shutil.rmtree(member.data)
    (tmp_path / "behind").rename(member.data)

    for _ in range(forces):
        await member.lose_quorum()
        async with member.running(force_new_cluster=True) as client:
            kept.append((await client.put("app/kept", "3")).revision)
            await archived(member.archive, kept[-1])

    async with member.running() as client:
        assert len(list(member.archive.iterdir())) == 1 + forces
        assert await member.versions("app/kept") == kept
        assert await member.versions("app/gone") == gone
        assert await member.versions("app/brief") == []
        for revision, values in (lost, [b"lost"] * 2), (kept[0], [b"1"]), (kept[-1], [b"3"]):
            assert (await member.undo(revision)).status == 0
            assert [kv.value for kv in await client.get_prefix("app/")] == values


async def test_a_survivor_without_a_backup_still_reads_its_former_one(tmp_path):
    member = Member(tmp_path)
    async with member.running() as client:
        before = (await client.put("app/key", "before")).revision
        await archived(member.archive, before)
    await member.lose_quorum()
    async with member.running(has_backup=False, force_new_cluster=True) as client:
        await client.put("app/key", "after")
        assert (await member.undo(before)).status == 0
        assert [kv.value for kv in await client.get_prefix("app/")] == [b"before"]


@pytest.mark.parametrize("backup", ["none", "elsewhere", "shared"])
async def test_a_clone_does_not_take_the_originals_later_writes_for_its_own(tmp_path, backup):
    original, clone = Member(tmp_path), Member(tmp_path)
    async with original.running():
        pass
    clone.data = shutil.copytree(original.data, tmp_path / "clone")
    if backup == "elsewhere":
        clone.destination = tmp_path / "elsewhere"
    await clone.lose_quorum()

    async with clone.running(has_backup=backup != "none", force_new_cluster=True) as client:
        own, forced_by = (await client.put("app/key", "clone")).revision, time.time()
        await until(lambda: time.time() > forced_by + APART_SECONDS + 1)
        async with original.running() as its_client:
            foreign = (await its_client.put("app/key", "original")).revision
            await archived(original.archive, foreign)

        refused = await clone.undo(foreign)
        assert refused.status != 0
        assert "--history" in refused.err
        assert [kv.value for kv in await client.get_prefix("app/")] == [b"clone"]
        if backup == "shared":
            await archived(clone.archive, own)
            assert await clone.versions("app/key") == [own]
