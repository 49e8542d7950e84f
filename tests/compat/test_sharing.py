"""Clients share a thread and their connections, and are independent in all other ways."""

import gc
import os
import socket
import subprocess
import sys
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from tests.compat.conftest import PATIENCE, port_of
from trioetcd.compat import etcd3


def resources():
    return threading.active_count(), len(os.listdir("/dev/fd"))


@pytest.mark.slow
def test_further_clients_cost_no_thread_and_no_descriptor(server, client):
    client.put("a", "1")
    threads, descriptors = resources()
    with ExitStack() as stack:
        for number in range(1100):
            other = etcd3.client("127.0.0.1", port_of(server.url), timeout=PATIENCE + number)
            assert stack.enter_context(other).get("a")[0] == b"1"
        assert resources()[0] <= threads
        assert resources()[1] <= descriptors


def test_closing_a_client_leaves_the_others_working(server, client):
    events, _ = client.watch("a")
    with etcd3.client("127.0.0.1", port_of(server.url)) as other:
        ended, _ = other.watch("a")
    with pytest.raises(etcd3.exceptions.RpcError):
        next(ended)
    with pytest.raises(ValueError, match="closed channel"):
        other.get("a")
    client.put("a", "1")
    assert next(events).value == b"1"


def test_clients_on_one_connection_have_their_own_logins(server, client):
    auth, port = server.client.auth, port_of(server.url)
    auth.add_user("root", "secret")
    auth.grant_role("root", "root")
    auth.enable()
    with etcd3.client("127.0.0.1", port, user="root", password="secret") as root:
        root.put("a", "1")
        with pytest.raises(etcd3.exceptions.RpcError):
            client.get("a")
        with pytest.raises(etcd3.exceptions.RpcError):
            etcd3.client("127.0.0.1", port, user="root", password="wrong")
        assert root.get("a")[0] == b"1"


def test_close_ends_a_call_and_the_connection_that_only_this_client_uses(client):
    client.get("a")  # keeps the thread running
    with socket.create_server(("127.0.0.1", 0)) as silent, ThreadPoolExecutor(1) as pool:
        other = etcd3.client(*silent.getsockname())
        call = pool.submit(other.get, "a")
        with silent.accept()[0] as connection:
            other.close()
            assert isinstance(call.exception(PATIENCE), ValueError)
            while connection.recv(1000):
                pass


@pytest.mark.slow
def test_a_forgotten_client_gives_up_a_connection_of_its_own(server, client):
    client.get("a")
    gc.collect()
    before = set(os.listdir("/dev/fd"))
    options = [("grpc.use_local_subchannel_pool", 1)]
    other = etcd3.client("127.0.0.1", port_of(server.url), grpc_options=options)
    other.get("a")
    assert set(os.listdir("/dev/fd")) - before
    del other
    while set(os.listdir("/dev/fd")) - before:
        gc.collect()
        client.get("a")


@pytest.mark.realtime
def test_a_client_works_under_gevent_although_another_has_started_before_the_patch(server):
    program = f"""
from trioetcd.compat import etcd3
early = etcd3.client("127.0.0.1", {port_of(server.url)})
early.put("a", "1")
from gevent import monkey
monkey.patch_all()
print(etcd3.client("localhost", {port_of(server.url)}).get("a")[0])
"""
    assert subprocess.check_output([sys.executable, "-c", program], timeout=PATIENCE) == b"b'1'\n"
