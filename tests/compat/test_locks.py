"""Locks: their keys, their leases, and waiting."""

from concurrent.futures import ThreadPoolExecutor
from itertools import count

import freezegun
import pytest

from tests.compat.conftest import PATIENCE
from trioetcd.compat.etcd3 import exceptions, locks
from trioetcd.compat.etcd3.exceptions import LockLostError


@pytest.mark.slow
@pytest.mark.parametrize("name", ["report", b"report"])
def test_a_lock_is_one_leased_key_below_locks(client, name):
    with client.lock(name) as lock:
        [(value, metadata)] = client.get_all()
        assert (metadata.key, value) == (b"/locks/report", lock.uuid)
        assert metadata.lease_id == lock.lease.id
    assert list(client.get_all()) == []


@pytest.mark.slow
def test_failed_attempts_leave_no_lease_and_keep_the_holders(server, client):
    holder = client.lock("a")
    assert holder.acquire()
    assert not holder.acquire(0)
    assert not client.lock("a").acquire(0.01)
    assert server.client.leases() == [holder.lease.id]


def test_an_attempt_whose_response_is_lost_is_undone(client, monkeypatch):
    transaction = client.transaction

    def unanswered(*arguments):
        transaction(*arguments)
        raise exceptions.ConnectionFailedError

    monkeypatch.setattr(client, "transaction", unanswered)
    with pytest.raises(exceptions.ConnectionFailedError):
        client.lock("a").acquire()
    assert list(client.get_all()) == []


def test_with_waits_however_long_the_lock_is_held(client, monkeypatch):
    holder, watch = client.lock("a"), client.watch
    assert holder.acquire()

    def release_and_watch(*arguments, **named):
        holder.release()  # before the watch exists, which must still see it
        return watch(*arguments, **named)

    monkeypatch.setattr(locks, "steady_seconds", count(step=3600).__next__)
    monkeypatch.setattr(client, "watch", release_and_watch)
    with client.lock("a") as lock:
        assert lock.is_acquired()


def test_with_raises_if_the_lock_has_passed_on(client):
    successor = client.lock("a")

    def work():
        with client.lock("a") as lock:
            assert lock.release()
            assert lock.acquire()
            lock.lease.revoke()
            assert successor.acquire(0)

    with pytest.raises(LockLostError, match="'a' has expired"):
        work()
    assert successor.is_acquired()


def test_with_raises_neither_after_a_release_nor_over_an_exception(client):
    def fail():
        with client.lock("a") as lock:
            lock.lease.revoke()
            raise KeyError

    with client.lock("a") as lock:
        assert lock.release()
    with pytest.raises(KeyError):
        fail()


@pytest.mark.slow
def test_threads_exclude_each_other(client):
    def add(_):
        lock = client.lock("counter")
        assert lock.acquire(PATIENCE)
        client.put("counter", (client.get("counter")[0] or b"") + b"|")
        assert lock.release()

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(add, range(8)))
    assert client.get("counter")[0] == b"|" * 8


@pytest.mark.slow
def test_the_timeout_passes_while_freezegun_stops_the_time(client):
    with client.lock("frozen", ttl=600), freezegun.freeze_time("2020-01-01"):
        assert not client.lock("frozen").acquire(timeout=0.1)
