"""Code in an argument runs on the thread that has made the call, and not on Trio's."""

import os
import sqlite3
import threading
import time

import pytest

from trioetcd import blocking, op
from trioetcd.client.value_stream import PART_VALUES, WHOLE_SECONDS
from trioetcd.testing import serve

pytestmark = pytest.mark.slow


class Spy:
    """Records the threads that run its code."""

    def __init__(self, value=None):
        self._value = value
        self.threads = set()

    def __call__(self, *_):
        self.threads.add(threading.current_thread())
        return self._value

    @property
    def ran_here(self):
        return self.threads == {threading.current_thread()}


class LazyList(Spy):
    def __iter__(self):
        yield from self()


class LazyPath(Spy, os.PathLike):
    def __fspath__(self):
        return str(self())


@pytest.mark.parametrize("kind", ["queue", "priority_queue"])
def test_put_many_streams_a_cursor_that_only_its_own_thread_may_use(etcd_client, kind):
    def values():
        for (number,) in database.execute("select value from json_each(?)", [str(numbers)]):
            if number == PART_VALUES - 1:  # the database is slow
                time.sleep(WHOLE_SECONDS)
            yield number
        lengths.append(queue.length())

    queue, database = getattr(etcd_client, kind)("jobs"), sqlite3.connect(":memory:")
    numbers, lengths = list(range(PART_VALUES + 5)), []
    assert queue.put_many(values()) == len(numbers)
    database.close()
    assert lengths == [PART_VALUES]
    assert [int(kv.value) for kv in etcd_client.get_prefix("jobs/") if kv.value] == numbers


@pytest.mark.parametrize("error", [KeyError, KeyboardInterrupt])
def test_an_iterables_exception_reaches_the_caller(etcd_client, error):
    def values():
        yield "item"
        raise error

    with pytest.raises(error):
        etcd_client.queue("jobs").put_many(values())
    assert etcd_client.queue("jobs").length() == 0


def test_the_lists_of_a_transaction(etcd_client):
    lists = [LazyList([one]) for one in (op.key("a").is_absent, op.put("a", 1), op.get("a"))]
    assert etcd_client.txn(lists[0], then=lists[1], otherwise=lists[2]).succeeded
    assert all(one.ran_here for one in lists)


def test_the_path_and_the_progress_of_a_snapshot(etcd_client, tmp_path):
    path, progress = LazyPath(tmp_path / "snapshot"), Spy()
    etcd_client.maintenance.save_snapshot(path, progress=progress)
    assert (path.ran_here, progress.ran_here) == (True, True)


@pytest.mark.parametrize("is_block", [False, True])
def test_the_password_function_of_a_login_that_a_call_waits_for(is_block):
    password = Spy("secret")
    with (
        serve() as server,
        blocking.open_client(server.url, user="root", password=password) as client,
    ):
        if is_block:
            with client.lock("report"):
                pass
        else:
            client.get("a")
    assert password.ran_here
