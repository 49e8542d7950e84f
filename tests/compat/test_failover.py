"""The client of several endpoints, while members stop."""

from queue import Queue

import pytest

from tests.compat.conftest import PATIENCE, port_of
from tests.free_port import free_port
from trioetcd import MaybeApplied, blocking
from trioetcd.compat import etcd3
from trioetcd.compat.etcd3 import exceptions
from trioetcd.errors import Status
from trioetcd.testing import serve


def client_of(ports, **options):
    endpoints = [etcd3.Endpoint("127.0.0.1", port, secure=False) for port in ports]
    return etcd3.MultiEndpointEtcd3Client(endpoints, **options)


@pytest.fixture(autouse=True)
def _begin_with_the_first_endpoint(monkeypatch):
    monkeypatch.setattr("random.choice", lambda endpoints: endpoints[0])


@pytest.mark.slow
def test_a_write_that_no_server_has_seen_goes_to_the_next_endpoint(server):
    with client_of([free_port(), port_of(server.url)], failover=True) as client:
        first, second = client.endpoints.values()
        client.put("a", "1")
        assert client.endpoint_in_use is second
        assert (first.is_failed(), first.in_use) == (True, False)
        assert (second.is_failed(), second.in_use) == (False, True)


@pytest.mark.slow
def test_a_write_that_may_be_applied_is_not_repeated(server, monkeypatch):
    calls = []

    def unanswered(*arguments, **_):
        calls.append(arguments)
        raise MaybeApplied(Status.UNAVAILABLE, "the connection was lost")

    with client_of([free_port(), port_of(server.url)], failover=True) as client:
        with monkeypatch.context() as patch:
            patch.setattr(blocking.Client, "call", unanswered)
            with pytest.raises(exceptions.ConnectionFailedError):
                client.put("a", "1")
        assert len(calls) == 1
        assert client.get("a") == (None, None)


def test_without_failover_the_client_stays_with_its_endpoint(server):
    with client_of([free_port(), port_of(server.url)], timeout=0.1) as client:
        first = client.endpoint_in_use
        for _ in range(2):
            with pytest.raises(
                (exceptions.ConnectionFailedError, exceptions.ConnectionTimeoutError)
            ):
                client.get("a")
        assert client.endpoint_in_use is first


def test_no_server_is_available_once_all_endpoints_have_failed():
    with client_of([free_port(), free_port()], failover=True) as client:
        with pytest.raises(exceptions.ConnectionFailedError):
            client.get("a")
        with pytest.raises(exceptions.NoServerAvailableError):
            client.get("a")


def test_failed_endpoints_are_tried_if_there_are_no_others(server):
    with client_of([free_port(), port_of(server.url)], failover=True) as client:
        for endpoint in client.endpoints.values():
            endpoint.fail()
        assert client.get("a") == (None, None)
        assert not client.endpoint_in_use.is_failed()


@pytest.mark.realtime
def test_calls_and_watches_continue_while_each_member_stops_in_turn():
    with serve(3) as cluster:
        ports = map(port_of, cluster.urls)
        with client_of(ports, failover=True, timeout=PATIENCE) as client:
            events, _ = client.watch("a")
            for name in cluster.names:
                cluster.stop(name)
                cluster.wait_leader()
                client.get("a")  # a read is always repeated, and finds a member that runs
                client.put("a", name)
                assert next(events).value == name.encode()
                cluster.start(name)


@pytest.mark.realtime
def test_a_watch_fails_if_the_store_has_gone_back_in_time():
    with serve() as before, serve() as after:  # as when a server restarts with an empty disk
        after.stop(*after.names)
        with client_of(map(port_of, (before.url, after.url)), failover=True) as client:
            client.put("a", "1")
            responses = Queue()
            client.add_watch_callback("a", responses.put)
            before.stop(*before.names)
            after.start(*after.names)
            assert "UNAVAILABLE: the store's revision" in str(responses.get(timeout=PATIENCE))


@pytest.mark.realtime
def test_a_watch_from_a_future_revision_resumes(server):
    with client_of([port_of(server.url)]) as client:
        events, _ = client.watch("a", start_revision=4)
        server.stop(*server.names)
        server.start(*server.names)
        client.watch_once("b", PATIENCE, start_revision=server.client.put("b", "").revision)
        for value in "34":
            client.put("a", value)
        assert next(events).value == b"4"
