"""`aio.open_node`, `blocking.open_node` and `testing.serve`: members on threads of their own."""

import asyncio
import errno
import os
import subprocess
import sys
import textwrap
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest
import trio

from tests.embedding.event_loop import PATIENCE, run
from tests.free_port import free_port
from trioetcd import NodeSettings, NodeStopped, StartError, aio, blocking, errors, open_client
from trioetcd.embedding.member_thread import FORKED
from trioetcd.server.node.running_node import RunningNode
from trioetcd.testing import serve
from trioetcd.testing.nodes import _until

ANY_PORT = ["http://127.0.0.1:0"]


def run_program(source, *arguments):
    command = [sys.executable, "-c", textwrap.dedent(source), *map(str, arguments)]
    done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE)
    assert (done.returncode, done.stderr) == (0, "")
    return done.stdout


def peer_urls():
    return (f"http://127.0.0.1:{free_port()}",)


def member(name, **more):
    return NodeSettings(name=name, peer_urls=peer_urls(), strict_reconfig_check=False, **more)


def lonely_founder():
    return NodeSettings(name="a", founders={name: peer_urls() for name in "abc"})


def names(node):
    with node.client() as client:
        return sorted(one.name for one in client.cluster.members())


def remove(node, member_id):
    with node.client() as client:
        client.cluster.remove(member_id)


@pytest.fixture(autouse=True)
def _no_thread_is_left():
    before = set(threading.enumerate())
    yield
    assert [one for one in set(threading.enumerate()) - before if one.name == "trioetcd"] == []


@pytest.fixture
def first():
    """A cluster of one member."""
    with blocking.open_node(member("first", joinable=True), listen=ANY_PORT) as node:
        yield node


@pytest.fixture
def second(first):
    """The settings of a member that joins `first`."""
    return member("second", join=first.client_urls)


@pytest.mark.slow
def test_both_kinds_of_node_open_the_same_data(tmp_path):
    settings, value = NodeSettings(data_dir=tmp_path), "x" * 1_000_000

    async def read():
        async with aio.open_node(settings) as node, node.client() as client:
            return await client.text("a"), node.member_id, node.cluster_id, node.client_urls

    with blocking.open_node(settings) as node, node.client() as client:
        client.put("a", value)
        assert [one.id for one in client.cluster.members()] == [node.member_id]
    assert run(read()) == (value, node.member_id, node.cluster_id, ())


@pytest.mark.slow
def test_the_member_serves_while_the_event_loop_is_blocked():
    async def main():
        async with aio.open_node(listen=ANY_PORT) as node, node.client() as client:
            with blocking.open_client(*node.client_urls) as visitor:
                visitor.put("a", "1")
            return await client.text("a")

    assert run(main()) == "1"


@pytest.mark.slow
def test_clients_log_in(tmp_path):
    settings = NodeSettings(data_dir=tmp_path, bcrypt_cost=4)

    async def read():
        async with aio.open_node(settings) as node, node.client(user="root", password="p") as root:
            return await root.text("a")

    with blocking.open_node(settings) as node, node.client() as client:
        client.auth.add_user("root", "p")
        client.auth.grant_role("root", "root")
        client.auth.enable()
        node.client(user="root", password="p").put("a", "1")
        with pytest.raises(errors.UserEmpty):
            client.get("a")
    assert run(read()) == "1"


@pytest.mark.slow
def test_errors_of_the_startup_and_of_the_block_are_raised_as_they_are(etcd_server):
    async def in_asyncio(listen):
        async with aio.open_node(listen=listen) as node, node.client():
            raise KeyError

    for listen, error in (
        (etcd_server.urls, StartError),
        (ANY_PORT[0], TypeError),
        ((), KeyError),
    ):
        with pytest.raises(error):
            run(in_asyncio(listen))
        with pytest.raises(error), blocking.open_node(listen=listen) as node, node.client():
            raise KeyError


@pytest.mark.slow
def test_a_timeout_interrupts_the_wait_for_other_founders_and_frees_the_port():
    settings = lonely_founder()

    async def main():
        async with asyncio.timeout(0.1), aio.open_node(settings):
            pass

    with pytest.raises(TimeoutError):
        run(main())
    with pytest.raises(TimeoutError), blocking.timeout(0.1):
        blocking.open_node(settings)
    blocking.open_node(listen=settings.founders["a"]).close()


@pytest.mark.slow
def test_closing_a_node_releases_the_locks_of_its_clients(tmp_path):
    node = blocking.open_node(NodeSettings(data_dir=tmp_path))
    client = node.client()
    with ThreadPoolExecutor() as pool:
        lock = client.lock("work")
        assert pool.submit(lock.acquire).result()
        waiting = pool.submit(node.wait)
        node.close()
        assert waiting.result(PATIENCE) is None
    for late in (node.leave, client.leases, node.client().leases):
        with pytest.raises(RuntimeError, match="is closed"):
            late()
    with blocking.open_node(NodeSettings(data_dir=tmp_path)) as node, node.client() as client:
        assert not client.leases()


@pytest.mark.slow
def test_removal_cancels_the_asyncio_block(first, second, caplog):
    async def main():
        async with aio.open_node(second) as node, node.client() as client, client.lock("work"):
            await asyncio.to_thread(remove, first, node.member_id)
            await asyncio.Event().wait()

    with pytest.raises(NodeStopped, match="removed"):
        run(main())
    assert "the embedded member 'second' has stopped" in caplog.text


@pytest.mark.slow
def test_removal_is_the_error_of_a_busy_asyncio_block(first, second):
    async def main():
        async with aio.open_node(second) as node, node.client() as client:
            remove(first, node.member_id)
            while True:
                await client.put("a", "1")

    with pytest.raises(NodeStopped, match="removed"):
        run(main())


@pytest.mark.slow
def test_removal_reaches_every_thread_of_a_blocking_program(first, second):
    def watch():
        with client.watch("never") as batches:
            next(batches)

    def write():
        while True:
            client.put("a", "1")

    node = blocking.open_node(second)
    with ThreadPoolExecutor() as pool, node.client() as client:
        threads = [pool.submit(work) for work in (watch, write, node.wait)]
        remove(first, node.member_id)
        raised = [thread.exception(PATIENCE) for thread in threads]
        raised.append(pool.submit(client.get, "a").exception(PATIENCE))
    with pytest.raises(NodeStopped, match="removed"), node:
        pass
    assert [(type(one), "removed" in str(one)) for one in raised] == [(NodeStopped, True)] * 4


@pytest.mark.slow
def test_removal_is_known_before_the_members_next_step():
    """A client's thread can receive a refusal while the member's thread waits for a core."""

    def remove_and_pause():
        threaded.node.parts.removed.set()
        steps.wait()
        steps.wait()

    node, steps = blocking.open_node(), threading.Barrier(2, timeout=PATIENCE)
    threaded = node._member
    threaded.raise_cause_of(trio.ClosedResourceError())  # nothing is wrong yet
    threaded.thread.portal.loop.token.run_sync_soon(remove_and_pause)
    steps.wait()
    with pytest.raises(NodeStopped, match="removed"):
        threaded.raise_cause_of(trio.ClosedResourceError())
    steps.wait()
    with pytest.raises(NodeStopped, match="removed"), node:
        node.wait()


@pytest.mark.slow
def test_serve_reports_the_removal_of_its_member(first, second, caplog):
    with serve(settings=second) as server:
        [own] = [one for one in server.client.cluster.members() if one.name == "second"]
        remove(first, own.id)
        server.run(lambda _: _until(lambda: len(server._cluster) == 0))
    [record] = [one for one in caplog.records if "'second' has stopped" in one.message]
    assert (record.name, record.levelname) == ("trioetcd.node", "ERROR")


@pytest.mark.slow
def test_a_blocking_node_leaves_without_an_error(first, second, caplog):
    with blocking.open_node(second) as node:
        assert names(first) == ["first", "second"]
        node.leave()
        node.wait()
    assert names(first) == ["first"]
    assert "has stopped" not in caplog.text
    with pytest.raises(RuntimeError, match="the only voter"):
        first.leave()


@pytest.mark.slow
def test_an_asyncio_node_leaves_without_an_error(first, second):
    async def main():
        async with aio.open_node(second) as node, node.client():
            await node.leave()

    run(main())
    assert names(first) == ["first"]


@pytest.mark.slow
def test_a_replica_leaves_when_its_task_is_cancelled(first):
    async def main():
        settings = member("replica", join=first.client_urls, replica=True)
        async with asyncio.timeout(None) as limit, aio.open_node(settings):
            assert names(first) == ["first", "replica"]
            limit.reschedule(0)
            await asyncio.Event().wait()

    with pytest.raises(TimeoutError):
        run(main())
    assert names(first) == ["first"]


def test_a_leader_hands_over_before_it_stops(monkeypatch):
    async def hand_over(node):
        await trio.lowlevel.checkpoint()
        handed_over.add(node.member_id)

    handed_over = set()
    monkeypatch.setattr(RunningNode, "hand_over", hand_over)
    with pytest.raises(SystemExit), blocking.open_node() as node:
        sys.exit()
    assert handed_over == {node.member_id}


@pytest.mark.slow
def test_a_crash_of_the_member_is_raised_and_logged(tmp_path, monkeypatch, caplog):
    def fail(_):
        raise OSError(errno.EIO, "the disk is broken")

    node = blocking.open_node(NodeSettings(data_dir=tmp_path))
    monkeypatch.setattr(os, "fdatasync", fail)
    with node.client() as client:
        with pytest.raises((NodeStopped, errors.NoAnswer)):
            client.put("a", "1")
        for call in (node.wait, node.leave):
            with pytest.raises(ExceptionGroup):
                call()
        with pytest.raises(NodeStopped):
            client.get("a")
    with pytest.raises(ExceptionGroup):
        node.close()
    assert "the disk is broken" in caplog.text


@pytest.mark.slow
async def test_trio_code_is_sent_to_its_own_node_but_may_serve():
    with pytest.raises(RuntimeError, match=r"trioetcd\.open_node"):
        blocking.open_node()
    with pytest.raises(RuntimeError, match=r"trioetcd\.open_node"):
        await aio.open_node().__aenter__()
    with serve() as server:
        async with open_client(server.url) as client:
            assert await client.get("a") is None


@pytest.mark.slow
@pytest.mark.realtime
def test_a_leader_keeps_its_term_while_its_program_computes():
    async def main():
        async with (
            aio.open_node(member("first", joinable=True), listen=ANY_PORT) as leader,
            aio.open_node(member("second", join=leader.client_urls)),
            leader.client() as client,
        ):
            before = await client.maintenance.status()
            end = time.monotonic() + 3 * NodeSettings.election_timeout
            while time.monotonic() < end:
                pass
            await client.put("a", "1")
            after = await client.maintenance.status()
            assert (after.is_leader, after.term) == (True, before.term)

    run(main())


@pytest.mark.slow
def test_a_program_without_with_may_fork_and_releases_its_locks_at_exit(tmp_path):
    program = """
        import os, sys, warnings
        from trioetcd.aio import *
        from trioetcd.blocking import *
        print([one for one in sys.modules if one.startswith(("trioetcd.server", "trio_asyncio"))])

        from trioetcd import NodeSettings
        warnings.simplefilter("ignore", DeprecationWarning)  # of a fork with threads
        client = open_node(NodeSettings(data_dir=sys.argv[1])).client()
        lock = client.lock("work")
        lock.acquire()
        sys.stdout.flush()
        if os.fork() == 0:
            try:
                client.get("a")
            except RuntimeError as error:
                print(error)
            sys.exit()
        os.wait()
        print(len(client.leases()))
    """
    assert run_program(program, tmp_path).splitlines() == ["[]", FORKED, "1"]
    with blocking.open_node(NodeSettings(data_dir=tmp_path)) as node, node.client() as client:
        assert not client.leases()


@pytest.mark.slow
def test_ctrl_c_interrupts_the_wait_for_other_founders():
    program = f"""
        import asyncio, os, signal, threading, trioetcd
        signal.signal(signal.SIGINT, signal.default_int_handler)
        settings = trioetcd.NodeSettings(name="a", founders={lonely_founder().founders})
        open_blocking, open_aio = trioetcd.blocking.open_node, trioetcd.aio.open_node
        async def main():
            async with open_aio(settings):
                pass
        for start in (lambda: open_blocking(settings), lambda: asyncio.run(main())):
            try:
                threading.Timer(0.5, os.kill, (os.getpid(), signal.SIGINT)).start()
                start()
            except KeyboardInterrupt:
                print("interrupted")
    """
    assert run_program(program) == "interrupted\n" * 2


@pytest.mark.slow
def test_under_gevent_a_data_directory_is_refused(tmp_path):
    program = """
        from gevent import monkey
        monkey.patch_all()
        import sys, trioetcd
        try:
            trioetcd.blocking.open_node(trioetcd.NodeSettings(data_dir=sys.argv[1]))
        except RuntimeError as error:
            print(error)
    """
    assert "gevent has replaced" in run_program(program, tmp_path)


@pytest.mark.slow
def test_scheduled_jobs_run_through_the_clients_of_both_kinds_of_node():
    async def main():
        async def job():
            ran.set()

        ran = asyncio.Event()
        async with aio.open_node() as node, node.client() as client:
            client.run_on_schedule("job", job, every=3600)
            return await ran.wait()

    assert run(main())
    ran = threading.Event()
    with blocking.open_node() as node:
        node.client().run_on_schedule("job", ran.set, every=3600)
        assert ran.wait(PATIENCE)
