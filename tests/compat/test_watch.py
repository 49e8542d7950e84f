"""Watches: options, callbacks, and how they end."""

import threading
from queue import Queue

import pytest

from tests.compat.conftest import PATIENCE, port_of
from tests.free_port import free_port
from trioetcd import NodeSettings
from trioetcd.compat import etcd3
from trioetcd.compat.etcd3 import etcdrpc, exceptions
from trioetcd.compat.etcd3.events import DeleteEvent, PutEvent
from trioetcd.testing import serve


@pytest.mark.parametrize(
    ("filters", "kind"),
    [([etcdrpc.WatchCreateRequest.NOPUT], DeleteEvent), (["NODELETE"], PutEvent)],
)
def test_filters_leave_out_events(client, filters, kind):
    client.put("a", "1")
    client.delete("a")
    response = client.watch_once_response("a", PATIENCE, start_revision=1, filters=filters)
    assert [type(event) for event in response.events] == [kind]


def test_an_idle_store_reports_progress_to_watches_that_ask_for_it():
    with (
        serve(settings=NodeSettings(watch_progress_interval=0.1)) as server,
        etcd3.client("127.0.0.1", port_of(server.url)) as client,
    ):
        plain, _ = client.watch_response("a")
        response = client.watch_once_response("a", PATIENCE, progress_notify=True)
        assert (response.events, response.header.revision) == ([], 1)
        client.put("a", "1")
        assert next(plain).events[0].value == b"1"


def test_cancel_discards_buffered_events(client):
    events, cancel = client.watch("a")
    client.put("a", "1")
    client.put("a", "2")
    assert next(events).value == b"1"
    cancel()
    assert list(events) == []


@pytest.mark.slow
@pytest.mark.parametrize("failure", [KeyError, SystemExit])
def test_a_callback_may_fail_and_may_wait_for_another_watch(client, caplog, failure):
    seen = Queue()

    def callback(response):
        seen.put(client.watch_once("a", PATIENCE, start_revision=response.header.revision).value)
        raise failure

    watch_id = client.add_watch_callback("a", callback)
    for value in (b"1", b"2"):
        client.put("a", value)
        assert seen.get(timeout=PATIENCE) == value
    client.cancel_watch(watch_id)
    assert "callback failed" in caplog.text


@pytest.mark.slow
def test_callbacks_run_one_at_a_time(client):
    steps = Queue()

    def callback(_):
        steps.put("begin")
        client.get("a")
        steps.put("end")

    watch_ids = [client.add_watch_callback("a", callback) for _ in range(5)]
    client.put("a", "1")
    assert [steps.get(timeout=PATIENCE) for _ in range(10)] == ["begin", "end"] * 5
    for watch_id in watch_ids:
        client.cancel_watch(watch_id)


def test_callbacks_share_a_thread_that_ends_with_the_last_watch(client):
    threads = Queue()
    for _ in range(2):  # the second round needs a new thread
        watch_ids = [
            client.add_watch_callback("a", lambda _: threads.put(threading.current_thread()))
            for _ in range(3)
        ]
        client.put("a", "1")
        [thread] = {threads.get(timeout=PATIENCE) for _ in watch_ids}
        for watch_id in watch_ids:
            client.cancel_watch(watch_id)
        thread.join(PATIENCE)
        assert not thread.is_alive()


def test_changes_that_wait_for_a_slow_callback_keep_their_order(client, monkeypatch):
    arrived, seen, may_continue = Queue(), Queue(), threading.Event()

    class ReportingQueue(Queue):
        def put(self, item):
            super().put(item)
            arrived.put(item)

    def callback(response):
        may_continue.wait(PATIENCE)
        seen.put(response.events[0].key)

    monkeypatch.setattr("queue.Queue", ReportingQueue)
    client.watcher = client.get_watcher()
    keys = [b"a", b"a", b"a", b"b", b"b", b"a", b"b"]
    for key in set(keys):
        client.add_watch_callback(key, callback)
    for key in keys:
        client.put(key, "")
        arrived.get(timeout=PATIENCE)
    may_continue.set()
    assert [seen.get(timeout=PATIENCE) for _ in keys] == keys


@pytest.mark.realtime
def test_a_watch_that_reaches_no_server_is_not_reported_as_timed_out():
    with (
        etcd3.client("127.0.0.1", free_port(), timeout=1) as client,
        pytest.raises(exceptions.ConnectionFailedError),
    ):
        client.watch("a")


@pytest.mark.slow
def test_a_compacted_revision_is_raised(client):
    client.put("a", "1")
    client.compact(client.put("a", "2").header.revision)
    with pytest.raises(exceptions.RevisionCompactedError) as raised:
        client.watch_once("a", PATIENCE, start_revision=1)
    assert raised.value.compacted_revision == 3


def test_closing_the_client_ends_its_watches(client):
    events, cancel = client.watch("a")
    received = Queue()
    client.add_watch_callback("a", received.put)
    client.close()
    with pytest.raises(exceptions.RpcError, match="CANCELLED"):
        next(events)
    assert received.get(timeout=PATIENCE).code().name == "CANCELLED"
    cancel()
    with pytest.raises(ValueError, match="closed channel"):
        client.watch("a")
