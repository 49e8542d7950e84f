"""The watches of every Python client notice that a real server has gone back behind them."""

import shutil
from queue import SimpleQueue

import pytest

from tests.client.faces import KINDS, SECONDS, open_face
from tests.interop.processes import running
from trioetcd import blocking
from trioetcd.compat import etcd3
from trioetcd.errors import WatchCompacted


def next_batch(client, roll_back):
    """Watch with any of the clients, roll the store back, and wait for a batch."""
    watch = client.watch("k")
    if isinstance(client, blocking.Client):
        with watch as batches:
            roll_back()
            return next(batches)

    async def wait():
        async with watch as batches:
            roll_back()
            return await anext(batches)

    return wait()


@pytest.fixture(params=["trioetcd", "etcd-3.5.1"])
def server(request, tmp_path):
    with running(request.param, tmp_path) as server:
        yield server


@pytest.fixture
def roll_back(server):
    """Advances the store, and returns a function that restarts it without those writes."""

    def restart_empty() -> None:
        server.kill()
        shutil.rmtree(server.data_dir)
        server.start()

    with blocking.open_client(server.client_url) as client:
        for number in range(5):
            client.put("k", number)
    return restart_empty


@pytest.mark.parametrize("kind", KINDS)
def test_a_watch_raises(kind, server, roll_back):
    with (
        open_face(kind, server.client_url) as call,
        pytest.raises(WatchCompacted, match="gone back"),
    ):
        call(lambda client: next_batch(client, roll_back))


def test_a_watch_of_python_etcd3_ends_with_an_error(server, roll_back):
    host, port = server.address.split(":")
    received = SimpleQueue()
    with etcd3.client(host, int(port)) as client:
        client.add_watch_callback("k", received.put)
        roll_back()
        assert "gone back" in received.get(timeout=SECONDS).details()
