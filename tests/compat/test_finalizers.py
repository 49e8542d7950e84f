"""Calls in `__del__`, wherever the garbage collector runs it."""

import gc
import socket
from functools import partial

import outcome
import pytest

from tests.compat.conftest import PATIENCE, port_of
from trioetcd import blocking
from trioetcd.client.transport.credentials import Credentials
from trioetcd.compat import etcd3
from trioetcd.compat.etcd3 import finalizers

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def _manual_collection(monkeypatch):
    monkeypatch.setattr(finalizers, "CALL_SECONDS", PATIENCE)
    monkeypatch.setattr(finalizers, "_timed_out_at", {})
    gc.collect()
    gc.disable()
    yield
    gc.enable()


class Cycle:
    """Garbage whose finalizer passes `owned` to a function, and records the outcome."""

    def __init__(self, function, *owned):
        self.itself, self.call, self.outcomes = self, (function, *owned), []

    def __del__(self):
        self.outcomes.append(outcome.capture(*self.call))


def finalize_on_thread_of(client, function):
    async def collect():
        gc.collect(0)

    outcomes = Cycle(function).outcomes
    proxy = client._connections.for_watches if isinstance(client, etcd3.Etcd3Client) else client
    proxy._portal.run(collect)
    return outcomes[0].unwrap()


def used(client):
    client.put("a", "1")
    return client


def test_calls_on_the_shared_thread_have_their_results_and_errors(client):
    def clean_up():
        assert lease.refresh()[0].TTL == 600
        lease.revoke()
        with pytest.raises(etcd3.exceptions.RpcError, match="not found"):
            lease.revoke()
        with pytest.raises(RuntimeError, match="__del__"):
            client.watch("a")
        return client.get("a")[0], client.delete("a"), lock.release()

    lease, lock = client.lease(600), client.lock("lock")
    assert lock.acquire()
    events, _ = used(client).watch("a")
    assert finalize_on_thread_of(client, clean_up) == (b"1", True, True)
    assert isinstance(next(events), etcd3.events.DeleteEvent)


def test_a_client_works_in_the_finalizer_of_its_owner(server):
    def clean_up(client):
        assert client.delete("a")
        client.close()
        with pytest.raises(ValueError, match="closed channel"):
            client.get("a")

    outcomes = Cycle(clean_up, used(etcd3.client("127.0.0.1", port_of(server.url)))).outcomes
    gc.collect(0)
    outcomes[0].unwrap()
    assert server.client.get("a") is None


def test_a_finalizer_needs_no_login(server, monkeypatch):
    server.client.auth.add_user("root", "secret")
    server.client.auth.grant_role("root", "root")
    server.client.auth.enable()
    with used(
        etcd3.client("127.0.0.1", port_of(server.url), user="root", password="secret")
    ) as root:
        monkeypatch.delattr(Credentials, "renew")
        assert finalize_on_thread_of(root, lambda: root.delete("a"))


def test_a_silent_server_stops_the_shared_thread_only_once(client):
    with (
        socket.create_server(("127.0.0.1", 0)) as silent,
        etcd3.client(*silent.getsockname(), timeout=0.1) as other,
    ):
        for kind in etcd3.exceptions.ConnectionTimeoutError, etcd3.exceptions.ConnectionFailedError:
            with pytest.raises(kind):
                finalize_on_thread_of(client, lambda: other.delete("a"))
    assert finalize_on_thread_of(used(client), lambda: client.delete("a"))


def test_ordinary_calls_use_the_shared_thread(client, monkeypatch):
    monkeypatch.delattr(finalizers, "_start_thread")
    used(client)
    outcomes = Cycle(client.delete, "a").outcomes
    gc.collect(0)
    assert outcomes[0].unwrap()


def test_threads_with_renewals_or_heartbeats_refuse_with_the_reason(server, client):
    with blocking.open_client(server.url) as own:
        for thread, caller in (own, own), (own, client), (server.client, client):
            with pytest.raises(RuntimeError, match=r"trioetcd's own thread.*__del__"):
                finalize_on_thread_of(thread, partial(used(caller).delete, "a"))


def test_a_blocking_client_that_is_garbage_says_so(server):
    outcomes = Cycle(used, used(blocking.open_client(server.url))).outcomes
    gc.collect(0)
    with pytest.raises(RuntimeError, match=r"garbage.*__del__"):
        outcomes[0].unwrap()
