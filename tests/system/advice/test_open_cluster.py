"""An embedded member explains a root password that came too late."""

import sys

import pytest
import trio

from tests.interop.processes import clean_environment
from trioetcd import NodeSettings, open_node
from trioetcd.errors import ClusterUnprotected, NoAnswer, UserEmpty

pytestmark = pytest.mark.realtime


async def ctl(url: str, *words: str) -> str:
    command = [sys.executable, "-m", "trioetcd", "ctl", f"--endpoints={url}", *words]
    options = {"capture_stdout": True, "capture_stderr": True, "env": clean_environment()}
    done = await trio.run_process(command, check=False, **options)
    return (done.stdout + done.stderr).decode()


async def test_a_late_root_password_is_explained_and_its_remedy_works(tmp_path, caplog):
    def member(password: str):
        settings = NodeSettings(data_dir=tmp_path, root_password=password, bcrypt_cost=4)
        return open_node(settings, listen=["http://127.0.0.1:0"])

    async with member("") as node, node.client() as client:
        await client.put("a", "kept")
    async with member("s3cret") as node, node.client() as client:
        with pytest.raises(NoAnswer, match=ClusterUnprotected.text):
            await client.get("a")
    assert "`trioetcd ctl user add root` and `trioetcd ctl auth enable`" in caplog.text
    async with member("") as node:
        await ctl(node.client_urls[0], "user", "add", "root:s3cret")
        assert "Enabled" in await ctl(node.client_urls[0], "auth", "enable")
    async with member("s3cret") as node, node.client() as client:
        with pytest.raises(UserEmpty):
            await client.get("a")
        assert await ctl(node.client_urls[0], "--user=root:s3cret", "get", "a") == "a\nkept\n"
