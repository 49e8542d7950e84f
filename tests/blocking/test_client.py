"""The blocking client, as scripts and threads use it."""

import asyncio
import gc
import math
import pickle
import threading
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from trioetcd import blocking, errors, op
from trioetcd.client import put
from trioetcd.testing import serve


@pytest.fixture(scope="module")
def server():
    with serve() as running:
        yield running


@pytest.fixture
def client(server):
    with blocking.open_client(server.url) as opened:
        yield opened
    server.reset()  # an interrupted wait for a queue may leave an empty lease of two seconds


def threads():
    return [one for one in threading.enumerate() if one.name == "trioetcd"]


def test_methods_wait_for_their_answers(client):
    first = client.put("a", "1")
    assert client.get("a").mod_revision == first.revision
    assert client.txn(then=[put("b", "2")]).succeeded
    assert [[kv.text for kv in page] for page in client.pages("", page_keys=1)] == [["1"], ["2"]]
    assert client.maintenance.status().is_leader
    with pytest.raises(errors.KeyNotProvided):
        client.put("", "x")


def test_quotas_are_set_enforced_listed_and_removed(client):
    assert client.maintenance.set_quota("q/", max_keys=1).max_keys == 1
    client.put("q/a", "1")
    with pytest.raises(errors.QuotaExceeded, match='"q/" is limited to 1 key'):
        client.put("q/b", "1")
    [quota] = client.maintenance.quotas()
    assert (quota.prefix, quota.max_bytes, quota.used_keys, quota.used_bytes) == (b"q/", None, 1, 4)
    client.maintenance.remove_quota("q/")
    assert client.maintenance.quotas() == []
    client.put("q/b", "1")


def test_a_client_works_without_a_block(server):
    client = blocking.open_client(server.url)
    client.put("a", "1")
    assert client.get("a").text == "1"
    client.close()
    with pytest.raises(RuntimeError, match="the client is closed"):
        client.get("a")
    client.close()


def test_a_client_that_is_not_used_costs_no_thread(server):
    before = len(threads())
    client = blocking.open_client(server.url)
    assert len(threads()) == before
    client.get("a")
    assert len(threads()) == before + 1
    client.close()
    assert len(threads()) == before


def test_a_client_that_is_forgotten_ends(server):
    before = threads()
    watch = blocking.open_client(server.url).watch("a")
    with watch:  # what came of it needs it still
        blocking.open_client(server.url).put("a", "1")
        assert next(watch).events[0].value == b"1"
    del watch
    gc.collect()
    for thread in set(threads()) - set(before):
        thread.join(20)
    assert threads() == before


@pytest.mark.parametrize(
    ("urls", "options", "error"),
    [
        ([], {}, ValueError),
        (["ftp://x"], {}, errors.BadURL),
        (["http://127.0.0.1:1"], {"pasword": "x"}, TypeError),
        ([{"http://127.0.0.1:1"}], {}, TypeError),
    ],
)
def test_bad_arguments_are_rejected_on_open(urls, options, error):
    with pytest.raises(error):
        blocking.open_client(*urls, **options)


@pytest.mark.slow
def test_a_pool_of_threads_shares_a_client(client):
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number: client.put(f"k{number}", "x"), range(50)))
        assert client.count_prefix("k") == 50

        def add(_):
            return client.stm(increment)

        assert sorted(pool.map(add, range(20))) == list(range(20))


def increment(stm):
    """With a name of its own, as a program would write it."""
    seen = int(stm.text("n", "0"))
    stm.put("n", str(seen + 1))
    return seen


def test_an_stms_function_runs_in_the_thread_that_asks(client):
    def where(stm):
        stm.put("a", "1")
        return threading.get_ident()

    assert client.stm(where) == threading.get_ident()
    with pytest.raises(KeyError):
        client.stm(lambda stm: {}["missing"])

    async def in_trio(stm):
        return trio.lowlevel.in_trio_run()

    assert client.stm(in_trio)


def test_watches_and_pages_are_iterated_over(client):
    with client.watch(prefix="w") as batches:
        for number in range(3):
            client.put(f"w{number}", "x")
        keys = []
        for batch in batches:
            keys += [event.key for event in batch]
            if len(keys) == 3:
                break
    assert keys == [b"w0", b"w1", b"w2"]


def test_a_cache_is_read_without_asking_and_after_its_end(client):
    client.put("c/1", "x")
    with client.cache("c/") as cache:
        assert (len(cache), cache["c/1"].text, "c/2" in cache) == (1, "x", False)
        changes = cache.changes()
        done = client.put("c/2", "y")
        cache.wait_revision(done.revision)
        assert next(changes).key == b"c/2"
        assert [kv.text for kv in cache] == ["x", "y"]
    assert cache.text("c/2") == "y"


# -- What is lost, and what takes too long


def test_the_next_call_reports_a_lost_lock(client):
    def work():
        with client.lock("a") as lock:
            assert not lock.is_lost
            lose(client, lock)
            client.put("a", "written without the lock")
            raise AssertionError("not reached")

    with pytest.raises(errors.LeaseLost):
        work()
    assert client.get("a") is None


@pytest.mark.parametrize("kind", ["lease", "lock", "job"])
def test_no_call_is_sent_once_is_lost_is_true(client, kind, monkeypatch):
    """The task that holds the block learns of the loss one pass of Trio's loop later."""
    monkeypatch.setattr(blocking.client.Block, "_lose", lambda _: None)
    queue = client.queue("jobs")
    queue.put("item")
    block = {"lease": client.lease(60), "lock": client.lock("a"), "job": queue.take()}[kind]
    held = block.__enter__()
    getattr(held, "lease", held)._lose("it was revoked")
    assert held.is_lost
    with pytest.raises(errors.LeaseLost):
        client.put("b", "written without the lease")
    with pytest.raises(errors.LeaseLost):
        block.__exit__(None, None, None)
    assert client.get("b") is None


def lose(client, lock):
    client.delete(lock.key)
    while not lock.is_lost:
        pass


def test_a_call_that_waits_ends_when_the_lock_is_lost(client, server):
    held = client.lock("a")
    lock = held.__enter__()
    thread = threading.Thread(target=server.client.delete, args=(lock.key,))
    thread.start()
    with pytest.raises(errors.LeaseLost):
        client.queue("empty").get()
    thread.join()
    with pytest.raises(errors.LeaseLost), blocking.open_client(server.url) as other:
        other.put("a", "1")  # in the same block, of whatever client
    with pytest.raises(errors.LeaseLost):
        held.__exit__(None, None, None)
    client.put("a", "1")


def test_other_threads_are_in_no_block(client):
    held = client.lock("a")
    with ThreadPoolExecutor(1) as pool:
        lose(client, held.__enter__())
        pool.submit(client.put, "b", "1").result()
    with pytest.raises(errors.LeaseLost):
        held.__exit__(None, None, None)


def test_a_thread_does_not_wait_for_itself(client):
    with client.lock("a"):
        with pytest.raises(RuntimeError, match="holds 'a' already"), client.lock("a"):
            pass
        with blocking.timeout(0.1), pytest.raises(TimeoutError), client.lock("a"):
            pass
    with client.lock("a"):
        pass


def test_calls_have_the_time_that_is_left(client):
    with blocking.timeout(60):
        client.put("a", "1")
        with blocking.timeout(0.05), pytest.raises(TimeoutError, match=r"more than 0\.05 s"):
            client.queue("empty").get()
        client.put("a", "1")


@pytest.mark.parametrize("seconds", [math.nan, None, "2"])
def test_a_timeout_that_is_no_time_is_refused(seconds):
    with pytest.raises(ValueError, match="number of seconds"), blocking.timeout(seconds):
        pass


def test_a_deadline_that_has_passed_ends_the_first_call(client):
    with blocking.timeout(-1), pytest.raises(TimeoutError):
        client.get("a")


def test_what_comes_as_its_reader_gives_up_is_there_for_the_next(client):
    with client.watch("a") as batches:
        with blocking.timeout(0.05), pytest.raises(TimeoutError):
            next(batches)
        client.put("a", "1")
        assert next(batches).events[0].value == b"1"


def test_blocks_end_in_any_order(client):
    first, second = client.lock("a"), client.lock("b")
    first.__enter__()
    second.__enter__()
    first.__exit__(None, None, None)
    client.put("a", "1")
    second.__exit__(None, None, None)
    assert client.leases() == []


@pytest.mark.slow
def test_closing_a_client_revokes_its_leases(server):
    client = blocking.open_client(server.url)
    held = client.lock("left open")
    held.__enter__()
    jobs = client.queue("jobs")
    jobs.put("1")
    job = jobs.take()
    job.__enter__()
    client.close()
    assert server.client.leases() == []
    assert server.client.queue("jobs").get() == b"1"  # it was not done
    with pytest.raises(RuntimeError, match="closed"):
        held.__exit__(None, None, None)


def test_a_term_that_is_lost_ends_and_the_next_begins(client):
    """Also one in which no server has answered."""
    tokens = []
    for term in client.terms("chief", "me"):
        with term as leader:
            tokens.append(leader.token)
            if len(tokens) == 1:
                client.delete(leader.key)
                client.queue("empty").get()
            if len(tokens) == 2:
                raise errors.NoAnswer
            break
    assert len(tokens) == 3
    assert tokens == sorted(tokens)


def test_a_presence_is_a_block(client):
    with client.presence("here/1", "a", ttl=5) as presence:
        assert client.text("here/1") == "a"
        presence.update("b")
        assert client.text("here/1") == "b"
        client.delete("here/1")
        presence.wait_there()
    assert client.count_prefix("here/") == 0


def test_waiting_for_a_lock_alone_has_a_limit(client, server):
    with server.client.lock("a"), pytest.raises(errors.NotAcquired), client.lock("a", wait=0):
        pass


def test_a_lease_object_is_accepted_as_an_argument(client):
    with client.lease(30) as lease:
        client.put("l1", 1, lease=lease)
        client.txn(then=[op.put("l2", 2, lease=lease)])
        client.stm(lambda stm: stm.put("l3", 3, lease=lease))
        assert client.count_prefix("l") == 3
        assert client.time_to_live(lease, keys=True).keys == (b"l1", b"l2", b"l3")
    assert client.count_prefix("l") == 0


def test_closing_a_client_fails_every_pending_call(server):
    client = blocking.open_client(server.url)
    client.put("a", "1")
    with ThreadPoolExecutor(3) as pool:
        waiting = [pool.submit(client.queue("empty").get) for _ in range(3)]
        while len(client._begun.loop.nursery.child_tasks) < 3:
            pass
        client.close()
        for one in waiting:
            with pytest.raises(RuntimeError, match="the client is closed"):
                one.result()


# -- Where it is used


def test_a_notebook_may_use_it_in_its_loop(client):
    async def cell():
        client.put("a", "1")
        with client.lock("a"):
            return client.get("a").text

    assert asyncio.run(cell()) == "1"


async def test_trios_code_is_sent_to_trios_client(server):
    with pytest.raises(RuntimeError, match=r"trioetcd\.open_client"):
        blocking.open_client(server.url).get("a")


def test_parts_have_types_to_annotate_with(client):
    assert isinstance(client, blocking.Client)
    assert isinstance(client.queue("a"), blocking.Queue)
    with client.lock("a") as lock:
        assert isinstance(lock, blocking.Hold)
        assert isinstance(lock.lease, blocking.Lease)
        assert 0 < lock.lease.remaining <= 60


def test_errors_show_the_programs_lines_and_few_of_ours(client):
    with pytest.raises(errors.KeyNotProvided) as caught:
        client.put("", "x")
    assert len(caught.traceback) <= 6


def test_a_client_is_not_sent_to_another_process(client):
    with pytest.raises(TypeError, match="open one there"):
        pickle.dumps(client)
    assert type(client).__module__ == "trioetcd.blocking"
