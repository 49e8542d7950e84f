"""Threads that use a semaphore or a read lock through one object."""

from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.polling import wait_until


@pytest.mark.parametrize("kind", ["semaphore", "read lock"])
def test_a_thread_without_a_slot_cannot_end_the_block_of_another(kind, etcd):
    client = etcd.client
    shared = client.semaphore("name", 2) if kind == "semaphore" else client.read_lock("name")
    with ThreadPoolExecutor(1) as other, shared as own:
        assert shared.is_acquired()
        assert not other.submit(shared.is_acquired).result()
        with pytest.raises(RuntimeError, match="not acquired"):
            other.submit(shared.release).result()
        assert [kv.key for kv in client.get_prefix("name/")] == [own.key]


def test_any_thread_can_release_a_slot_from_acquire(etcd):
    client, slots = etcd.client, etcd.client.semaphore("name", 2)

    def release_for_the_waiter():
        wait_until(lambda: client.count_prefix("name/") == 3)
        slots.release()

    with ThreadPoolExecutor(1) as other:
        assert slots.acquire()
        with slots as own:
            released = other.submit(release_for_the_waiter)
            assert slots.acquire()
            released.result()
            assert client.get(own.key)
            other.submit(slots.release).result()
    assert client.count_prefix("name/") == 0


def test_a_slot_that_a_test_leaves_acquired_ends_with_the_test(etcd):
    with etcd._for_one_test():
        slots = etcd.client.semaphore("name", 2)
        assert slots.acquire()
    wait_until(lambda: slots.is_lost)
    assert etcd.client.count_prefix("name/") == 0
