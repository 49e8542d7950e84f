"""The keys of a run, when responses are lost and ids are used again."""

from contextlib import ExitStack
from functools import partial

import pytest

from tests.compat.conftest import PATIENCE
from trioetcd import MaybeApplied, blocking
from trioetcd.compat.torchrun import connection
from trioetcd.compat.torchrun.run import STATE, join_run
from trioetcd.compat.torchrun.settings import parse_settings
from trioetcd.errors import Status


@pytest.fixture
def join(server):
    def join(job="job"):
        settings = parse_settings(server.url, {}, {})
        connected = connection.Connection(settings, ConnectionError)
        clients.enter_context(connected.client)
        return join_run(connected, settings, job, lambda state: state == b"closed")

    with ExitStack() as clients:
        yield join


@pytest.fixture
def lose_response(monkeypatch):
    """Let the next transaction fail after `meanwhile(send)`, where `send` applies a copy of it."""
    monkeypatch.setattr(connection, "RETRY_PAUSE_SECONDS", 0)
    real = blocking.Client.txn

    def lose_response(meanwhile):
        def txn(client, **arguments):
            monkeypatch.setattr(blocking.Client, "txn", real)
            meanwhile(partial(real, client, **arguments))
            raise MaybeApplied(Status.UNAVAILABLE, "the connection was lost")

        monkeypatch.setattr(blocking.Client, "txn", txn)

    return lose_response


def increment(run):
    return int(run.update("n", lambda old: b"%d" % (int(old or 0) + 1)))


@pytest.mark.quick(2)
@pytest.mark.parametrize(
    ("order", "result"),
    [("", 1), ("ours", 1), ("theirs", 2), ("ours theirs", 1), ("theirs ours", 2)],
)
def test_an_unanswered_increment_counts_once(join, lose_response, order, result):
    run, other = join(), join()
    lose_response(
        lambda send: [send() if one == "ours" else increment(other) for one in order.split()]
    )
    assert increment(run) == result
    assert int(run.get("n").value) == 1 + order.count("theirs")


def test_a_late_copy_of_a_put_does_not_undo_a_later_put(join, lose_response):
    run, late = join(), []
    lose_response(late.append)
    run.put("a", b"1")
    run.put("a", b"2")
    late[0]()
    assert run.get("a").value == b"2"


def test_unanswered_swaps_and_deletes_report_their_success(join, lose_response):
    run = join()
    lose_response(lambda send: send())
    assert run.swap("a", 0, b"1") == run.get("a").mod_revision
    lose_response(lambda send: send())
    assert (run.delete("a"), run.delete("a")) == (True, False)


@pytest.mark.slow
def test_agents_that_start_at_once_get_the_same_run(join, lose_response):
    others = []
    lose_response(lambda send: (others.append(join()), send()))
    assert join().folder == others[0].folder


def test_an_id_gets_a_new_run_only_after_its_run_is_closed(join):
    old = join()
    old.put(STATE, b"open")
    assert join().folder == old.folder
    old.put(STATE, b"closed")
    new = join()
    old.put("straggler", b"")
    assert new.names("") == []
    assert join().folder == new.folder
    assert old.get(STATE).value == b"closed"


def test_all_keys_of_a_run_expire_with_one_lease(server, join):
    run = join("a/b")
    increment(run)
    run.put("a", b"")
    server.client.revoke_lease(server.client.get("/torch/elastic/a%2Fb/current").lease_id)
    assert server.client.count_prefix("/") == 0
    with pytest.raises(ConnectionError, match="keys have expired"):
        run.put("a", b"")


def test_a_wait_sees_a_key_that_is_written_just_before_its_watch(join, monkeypatch):
    run, real = join(), blocking.Client.watch
    assert run.wait("a", 0) is None

    def watch(*arguments, **options):
        run.put("a", b"1")
        monkeypatch.setattr(run, "get", None)  # the watch itself has to find the key
        return real(*arguments, **options)

    monkeypatch.setattr(blocking.Client, "watch", watch)
    assert run.wait("a", PATIENCE).value == b"1"
