"""`acquire` and `release`, watches with a callback, `watch.close()`, and namespaces."""

import signal
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from queue import SimpleQueue

import pytest

from trioetcd import LeaseLost, blocking, errors

SECONDS = 30


@pytest.mark.slow
def test_a_lock_is_acquired_and_released_again_and_again(etcd_client):
    lock = etcd_client.lock("l")
    with ThreadPoolExecutor(1) as other:
        tokens = []
        for _ in range(2):
            assert not lock.is_acquired()
            assert lock.acquire()
            assert lock.is_acquired()
            tokens.append(lock.hold.token)
            assert other.submit(lock.acquire, blocking=False).result() is False
            assert other.submit(lock.acquire, 0.01).result() is False
            other.submit(lock.release).result()
    with lock as hold:
        assert tokens[0] < tokens[1] < hold.token
    with pytest.raises(RuntimeError, match="not acquired"):
        lock.release()
    assert etcd_client.leases() == []


@pytest.mark.slow
def test_threads_exclude_each_other_with_one_lock_object(etcd_client):
    lock = etcd_client.lock("l")

    def count(_):
        with lock:
            etcd_client.put("n", int(etcd_client.text("n", "0")) + 1)

    with ThreadPoolExecutor(4) as pool:
        list(pool.map(count, range(12)))
    assert etcd_client.text("n") == "12"


def test_a_lost_lock_fails_the_threads_calls_until_it_is_released(etcd_client):
    lock = etcd_client.lock("l")
    lock.acquire()
    with pytest.raises(LeaseLost):  # noqa: PT012
        etcd_client.revoke_lease(lock.hold.lease)
        next(etcd_client.watch("never"))
    assert not lock.is_acquired()
    with pytest.raises(LeaseLost):
        lock.release()
    assert etcd_client.get("a") is None


def test_a_callback_may_use_the_client_and_survives_its_own_errors(etcd_client, caplog):
    seen = SimpleQueue()

    def callback(batch):
        seen.put(etcd_client.text("c/a", revision=batch.revision))
        raise ValueError("in the callback")

    with etcd_client.watch_callback(callback, prefix="c/") as watch:
        for value in "123":
            etcd_client.put("c/a", value)
        assert [seen.get(timeout=SECONDS) for _ in range(3)] == ["1", "2", "3"]
    assert watch.error is None
    assert "in the callback" in caplog.text


def test_the_error_of_a_watch_reaches_on_error(etcd_client):
    first = etcd_client.put("a", 1).revision
    etcd_client.compact(etcd_client.put("a", 2).revision)
    failures = SimpleQueue()
    watch = etcd_client.watch_callback(print, "a", start_revision=first, on_error=failures.put)
    assert failures.get(timeout=SECONDS) is watch.error
    assert isinstance(watch.error, errors.WatchCompacted)


@pytest.mark.parametrize("is_waiting", [True, False])
def test_another_thread_stops_the_loop_over_a_watch(etcd_client, is_waiting):
    seen = SimpleQueue()
    with ThreadPoolExecutor(1) as other, etcd_client.watch("a") as watch:
        if not is_waiting:
            watch.close()
        loop = other.submit(lambda: [seen.put(batch) for batch in watch])
        etcd_client.put("a", 1)
        if is_waiting:
            seen.get(timeout=SECONDS)
            etcd_client.get("a")
            watch.close()
        assert len(loop.result(SECONDS)) == is_waiting
        etcd_client.get("a")
        assert watch._target._stream is None


@pytest.mark.slow
def test_closing_a_namespace_leaves_its_client_open(etcd):
    with blocking.open_client(etcd.url, timeout=SECONDS) as client:
        with client.namespace("a/").with_timeout(None).namespace("b/") as inner, inner.lock("l"):
            inner.put("c", 1, ttl=60)
        assert client.text("a/b/c") == "1"
        later = client.namespace("a/")
    with pytest.raises(RuntimeError, match="closed"):
        later.get("a")


@pytest.mark.slow
def test_a_namespace_works_in_a_forked_child(etcd):
    program = f"""
import os, trioetcd
shop = trioetcd.blocking.open_client({etcd.url!r}).namespace("shop/")
shop.put("parent", 1)
if os.fork():
    raise SystemExit(os.waitstatus_to_exitcode(os.wait()[1]))
shop.put("child", 1)
"""
    subprocess.run([sys.executable, "-c", program], check=True, timeout=SECONDS)
    assert [kv.key for kv in etcd.client.get_prefix("")] == [b"shop/child", b"shop/parent"]


@pytest.mark.slow
def test_ctrl_c_ends_the_wait_for_a_lock(etcd):
    program = f"""
import signal, trioetcd
signal.signal(signal.SIGINT, signal.default_int_handler)
trioetcd.blocking.open_client({etcd.url!r}).lock("l", wait={2 * SECONDS}).acquire()
"""
    with (
        etcd.client.lock("l"),
        etcd.client.watch(prefix="l/") as waiters,
        subprocess.Popen([sys.executable, "-c", program]) as waiter,
    ):
        next(waiters)
        waiter.send_signal(signal.SIGINT)
        assert waiter.wait(SECONDS) == -signal.SIGINT
        assert etcd.client.count_prefix("l/") == 1
