"""Ends its main thread with an open client, and leaves a task in a pool or a thread behind.

Arguments: the URL, the kind of client, and what stays behind: "pool", "thread" or "pool+thread".
Each line of input ends one of them.  The leader waits in line if another process leads.
"""

import sys

if sys.argv[2] == "gevent":
    import gevent.monkey

    gevent.monkey.patch_all()

import asyncio
import logging
import select
import threading
from concurrent.futures import ThreadPoolExecutor

import trio

import trioetcd

url, kind, left_behind = sys.argv[1:]
has_started, pool_is_done = threading.Event(), threading.Event()


def say(text):
    sys.stdout.write(f"{text}\n")  # one write, since several threads print


def wait_for_line():
    if kind == "gevent":
        select.select([0], [], [])  # lets other greenlets run
    sys.stdin.readline()


def work(job):
    say(f"began {job.text}")
    if job.text == "needs a pool":
        ThreadPoolExecutor().submit(int)
    if job.text == "broken":
        raise RuntimeError("a bug")


def lead(leader):
    say("leads")


def start(client):
    def on_loop(function):
        async def job(argument):
            function(argument)

        return job if kind == "asyncio" else function

    client.queue("jobs", max_attempts=1).run_worker(on_loop(work))
    client.run_on_schedule("report", on_loop(lambda run: say("reports")), every=1e9)
    client.run_as_leader("leader", on_loop(lead))
    has_started.set()


async def serve(open_client, sleep):
    async with open_client(url) as client:
        start(client)
        await sleep(1e6)


def pool_task():
    try:
        while True:
            pool.submit(int).result()
    except RuntimeError:
        say("the main thread has ended")
    wait_for_line()
    pool_is_done.set()


def other_thread():
    if "pool" in left_behind:
        pool_is_done.wait()
    else:
        threading.main_thread().join()
        say("the main thread has ended")
    wait_for_line()


logging.basicConfig(format="%(levelname)s %(message)s")
if kind == "trio":
    arguments = serve, trioetcd.open_client, trio.sleep
    threading.Thread(target=trio.run, args=arguments, daemon=True).start()
elif kind == "asyncio":
    main = serve(trioetcd.aio.open_client, asyncio.sleep)
    threading.Thread(target=asyncio.run, args=[main], daemon=True).start()
else:
    start(trioetcd.blocking.open_client(url))
has_started.wait()
wait_for_line()
if "pool" in left_behind:
    pool = ThreadPoolExecutor(2)
    pool.submit(pool_task)
if "thread" in left_behind:
    threading.Thread(target=other_thread).start()
