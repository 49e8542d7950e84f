"""Probes and log lines while a member reads its storage."""

import http.client
from contextlib import closing
from unittest.mock import Mock

import pytest
import trio

from tests.actors.mvcc.stores import new_store, put
from tests.free_port import free_port
from trioetcd import StartError
from trioetcd.actors.mvcc import store as stores
from trioetcd.actors.mvcc.step_limits import run_to_end
from trioetcd.server.config.server import load
from trioetcd.server.startup import start
from trioetcd.server.startup.node_server import serve_node
from trioetcd.wire.support.log import NullLog


def statuses(port: int) -> list[int]:
    """Blocks, as a startup does."""
    found = []
    for path in ("/livez", "/livez?verbose", "/readyz", "/health"):
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=30)) as connection:
            connection.request("GET", path)
            found.append(connection.getresponse().status)
    return found


def configuration(data_dir, port: int):
    client, peer = (f"http://127.0.0.1:{free_port()}" for _ in range(2))
    flags = [
        f"--data-dir={data_dir}",
        f"--listen-metrics-urls=http://127.0.0.1:{port}",
        f"--listen-client-urls={client}",
        f"--advertise-client-urls={client}",
        f"--listen-peer-urls={peer}",
        f"--initial-advertise-peer-urls={peer}",
        f"--initial-cluster=default={peer}",
    ]
    return load(flags, {}, lambda _: b"")


def serving(config, ready=lambda: None):
    return serve_node(config, NullLog(), is_new=True, ready=ready)


async def test_a_member_is_alive_while_its_event_loop_is_blocked_and_ready_later(
    tmp_path, monkeypatch
):
    port, inspect = free_port(), start.inspect

    def inspect_slowly(*arguments):
        assert statuses(port) == [200, 200, 503, 503]
        return inspect(*arguments)

    monkeypatch.setattr(start, "inspect", inspect_slowly)
    async with serving(configuration(tmp_path, port)):
        assert await trio.to_thread.run_sync(statuses, port) == [200] * 4


async def test_a_startup_that_fails_stops_answering(tmp_path, monkeypatch):
    monkeypatch.setattr(start, "inspect", Mock(side_effect=StartError("no storage")))
    port = free_port()
    with pytest.raises(StartError):
        async with serving(configuration(tmp_path, port)):
            pass
    with pytest.raises(ConnectionRefusedError):
        statuses(port)


def test_the_scan_logs_its_progress(monkeypatch):
    monkeypatch.setattr(stores, "RESTORED_ROWS", 3)
    monkeypatch.setattr(stores, "LOGGED_ROWS", 10)
    store, lines = new_store(), []
    for number in range(25):
        put(store, b"%d" % number)

    class Lines(NullLog):
        def info(self, message, /, **fields):
            lines.append(fields)

    run_to_end(stores.read_state(store.backend, Lines()))
    assert lines == [{"rows": 12, "revision": 13}, {"rows": 21, "revision": 22}]
