"""Right and wrong uses of the library, for type checkers.  Nothing here is run.

A checker must report exactly the lines that are marked as wrong.  mypy does not infer the
argument of a lambda if the expected function may also have none.
"""

from dataclasses import dataclass, replace
from datetime import timedelta
from functools import partial
from pathlib import Path
from typing import assert_type

import trioetcd
from trioetcd import NodeSettings, TLSSettings, aio, blocking, op
from trioetcd.client import Job, Run
from trioetcd.compat import etcd3

URL = "http://127.0.0.1:2379"


@dataclass
class Limits:
    requests: int = 10


async def handle(job: Job, size: int = 1) -> None:
    raise trioetcd.RetryLater(timedelta(seconds=size))


def handle_blocking(job: blocking.Job) -> None:
    raise trioetcd.errors.DoNotRetry(job.text)


def handle_text(text: str) -> None: ...


async def report(run: Run) -> None: ...


def report_blocking(run: blocking.Run) -> None: ...


def tick() -> None: ...


def names() -> None:
    assert_type(trioetcd.__version__, str)
    print(trioetcd.testing.serve, trioetcd.client.Queue, trioetcd.errors.PermissionDenied)
    print(trioetcd.open_clients)  # wrong
    print(trioetcd.aio.open_clients)  # wrong
    print(trioetcd.blocking.open_clients)  # wrong
    print(trioetcd.client.Queues)  # wrong
    print(trioetcd.errors.LostLease)  # wrong
    print(trioetcd.op.puts)  # wrong
    print(trioetcd.testing.serves)  # wrong
    print(etcd3.clients)  # wrong
    from trioetcd import LostLease  # wrong

    del LostLease


def settings(urls: list[str], members: dict[str, list[str]]) -> None:
    node = NodeSettings(peer_urls=urls, client_urls=[URL], join=(URL,), data_dir="data")
    assert_type(node.peer_urls, tuple[str, ...])
    assert_type(node.founders["a"], tuple[str, ...])
    assert_type(node.data_dir, Path | None)
    replace(node, peer_urls=urls)
    NodeSettings(founders=members, initial_cluster={"a": [URL], "b": (URL,)})
    NodeSettings(peer_urls=URL)  # wrong
    NodeSettings(peer_urls=[2380])  # wrong
    NodeSettings(peer_url=urls)  # wrong
    NodeSettings(founders={"a": URL})  # wrong
    tls = TLSSettings(trusted_ca_file=Path("ca.pem"), cert_file="a.pem", allowed_cn=["a"])
    assert_type(tls.trusted_ca_file, str)
    TLSSettings(allowed_cn="a")  # wrong
    trioetcd.RetryLater("5")  # wrong


async def in_trio() -> None:
    async with trioetcd.open_node(listen=[URL]) as node, node.client() as client:
        queue = client.queue("jobs")
        queue.run_worker(handle)
        queue.run_worker(partial(handle, size=2))
        queue.run_worker(lambda job: assert_type(job, Job))
        queue.run_worker(lambda job: job.txt)  # wrong
        queue.run_worker(handle_text)  # wrong
        queue.run_worker(report)  # wrong
        queue.run_worker(tick)  # wrong
        await queue.run_worker(handle)  # wrong
        client.run_on_schedule("job", report, every=1)
        client.run_on_schedule("job", tick, every=1)
        client.run_on_schedule("job", lambda: None, every=1)
        client.run_on_schedule("job", lambda run: print(run.due), every=1)
        client.run_on_schedule("job", lambda run: run.deadline, every=1)  # wrong for pyright
        client.run_on_schedule("job", handle, every=1)  # wrong
        await queue.wait_until_empty(timedelta(minutes=1))
        queue.wait_until_empty()  # wrong
        await client.txn([op.key("a").value == 1], [op.put("a", 2)])
        await client.txn([op.put("a", 2)])  # wrong
        await client.put("a", {"b": 1})  # wrong
        print((await client.get("a")).value)  # wrong
        async with client.settings("limits/", Limits) as limits:
            assert_type(limits.current, Limits)
        with client.lock("a"):  # wrong
            pass


async def in_asyncio() -> None:
    aio.open_client(URL, time_out=1)  # wrong
    async with aio.open_client(URL, timeout=1) as client, client.lock("a") as lock:
        assert_type(lock.token, int)
        client.priority_queue("jobs").run_worker(handle)
        client.priority_queue("jobs").run_worker(lambda job: job.txt)  # wrong
        await client.puts("a", 1)  # wrong
        try:
            await client.queue("jobs").put_many(str(number) for number in range(3))
        except trioetcd.EtcdError as error:
            assert_type(error.added, int)


def without_async() -> None:
    blocking.open_client(URL, time_out=1)  # wrong
    with blocking.open_client(URL) as client, client.lock("a") as lock:
        assert_type(lock.token, int)
        queue = client.queue("jobs")
        queue.run_worker(handle_blocking)
        queue.run_worker(lambda job: assert_type(job, blocking.Job))
        queue.run_worker(handle_text)  # wrong
        queue.wait_until_empty(timeout=5)
        client.run_on_schedule("job", report_blocking, every=1)
        client.run_on_schedule("job", tick, every=1)
        client.run_on_schedule("job", lambda run: run.deadline, every=1)  # wrong for pyright
        client.watch_callback(lambda batch: print(batch.revision), prefix="a/")
        client.watch_callback(print, prefixes="a/")  # wrong
        assert_type(client.stm(lambda stm: stm.text("a", "")), str)
        client.puts("a", 1)  # wrong
    with trioetcd.testing.serve() as server:
        assert_type(server.client, blocking.Client)
