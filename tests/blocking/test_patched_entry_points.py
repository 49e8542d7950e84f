"""Under gevent and eventlet, each entry point works or says what is not supported."""

import re
import subprocess
import sys

import pytest

from trioetcd.testing import serve

pytestmark = pytest.mark.realtime

PATCHES = {
    "gevent": "from gevent import monkey; monkey.patch_all()\n",
    "eventlet": "import eventlet; eventlet.monkey_patch()\n",
}
IMPORTS = "import trioetcd.aio, trioetcd.compat.etcd3, trioetcd.testing.server\n"
RUN = """
import pytest
plugins = ["-p", "pytest_trio.plugin", "-p", "trioetcd.testing.fixtures"]
pytest.main([*plugins, "-q", "-rA", "--tb=short", "--assert=plain"])
"""
TESTS = """
import asyncio, os, queue
from concurrent.futures import ThreadPoolExecutor
import pytest
from trioetcd import NodeSettings, aio, blocking, testing
from trioetcd.compat import etcd3

URL = os.environ["URL"]

async def write(client):
    async with client.lock("l"):
        assert (await client.put("a", 1)).revision

@pytest.mark.trio
async def test_trio_fixture(etcd_client):
    await write(etcd_client)

def test_fixture(etcd_client):
    assert etcd_client.put("a", 1).revision

def test_asyncio_fixture(etcd_aio_client):
    asyncio.run(write(etcd_aio_client))

def test_blocking_client():
    runs = queue.Queue()
    with blocking.open_client(URL) as client:
        client.run_on_schedule("job", lambda: runs.put(client.count_prefix("job/")), every=3600)
        assert runs.get()

def test_asyncio_client():
    async def main():
        async with aio.open_client(URL) as client:
            ran = asyncio.Event()
            loop = asyncio.get_running_loop()
            client.run_on_schedule("aio", lambda: loop.call_soon_threadsafe(ran.set), every=3600)
            await ran.wait()
    asyncio.run(main())

def test_compat():
    def count(_):
        with client.lock("l"):
            client.put("n", (client.get("n")[0] or b"") + b"x")
    with etcd3.client("localhost", URL.rpartition(":")[2]) as client:
        list(ThreadPoolExecutor(3).map(count, range(3)))
        assert client.get("n")[0] == b"xxx"
        seen = queue.Queue()
        client.add_watch_callback("n", seen.put)
        client.put("n", "y")
        assert seen.get().events[0].value == b"y"

def test_blocking_node():
    with blocking.open_node(listen=["http://127.0.0.1:0"]) as node:
        for client in (node.client(), blocking.open_client(*node.client_urls)):
            with client:
                assert client.put("a", 1).revision

def test_asyncio_node():
    async def main():
        async with aio.open_node() as node, node.client() as client:
            await write(client)
    asyncio.run(main())

def test_simulation():
    async def main(cluster):
        async with cluster.client() as client:
            await write(client)
    for backend in ("trio", "asyncio"):
        testing.simulate(main, seed=1, members=1, backend=backend)

def test_node_on_disk():
    blocking.open_node(NodeSettings(data_dir="data")).__enter__()

def test_server_on_disk():
    testing.serve(settings=NodeSettings(data_dir="data")).__enter__()
"""


@pytest.mark.parametrize("before", ["", IMPORTS], ids=["patched first", "imported first"])
@pytest.mark.parametrize("library", PATCHES)
def test_each_entry_point_works_or_names_what_is_unsupported(
    library, before, tmp_path, monkeypatch
):
    (tmp_path / "test_program.py").write_text(TESTS)
    monkeypatch.setenv("PYTEST_DISABLE_PLUGIN_AUTOLOAD", "1")
    monkeypatch.setenv("COLUMNS", "300")
    command = [sys.executable, "-W", "ignore", "-c", before + PATCHES[library] + RUN]
    with serve() as server:
        monkeypatch.setenv("URL", server.url)
        done = subprocess.run(command, cwd=tmp_path, capture_output=True, text=True, timeout=120)
    print(done.stdout, done.stderr)
    results = dict(re.findall(r"^[A-Z]+ test_program.py::(\w+)(.*)", done.stdout, re.MULTILINE))
    assert len(results) == TESTS.count("def test_")
    for name, error in results.items():
        if library == "eventlet":
            assert "RuntimeError: trioetcd does not support eventlet" in error, name
        elif name.endswith("on_disk"):
            assert "RuntimeError: a member with a data directory" in error, name
        else:
            assert not error, name
    assert "Traceback" not in done.stderr
