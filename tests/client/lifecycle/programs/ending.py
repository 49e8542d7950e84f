"""A cell of the matrix: `ending.py URL CLIENT ACTIVITY ENDING`.

The line "end" on standard input starts the ending, and "release" lets overrunning jobs return.
"""

import asyncio
import multiprocessing
import os
import signal
import sys
import threading
import time
from contextlib import suppress

import trio

import trioetcd
from trioetcd.wire.support.tasks import background_tasks

URL, CLIENT, ACTIVITY, ENDING = sys.argv[1:]
POLL_SECONDS = 0.02
TTL = 600  # no lease expires during a test
told = {"end": threading.Event(), "release": threading.Event(), "exit": threading.Event()}
handles = []


def read_commands():
    while commands := os.read(0, 100):
        for command in commands.decode().split():
            told[command].set()


def say(line):
    os.write(1, f"{line}\n".encode())


def start_jobs(client, function, grace):
    name = function.__name__
    options = {"grace": grace, "ttl": TTL}
    handles.append(client.run_on_schedule(f"{name}-schedule", function, every=1e9, **options))
    handles.append(client.queue(f"{name}-queue").run_worker(function, **options))


def is_shutting_down():
    return not all(handle.is_running for handle in handles)


def overruns(claim):
    say("job begun")
    told["release"].wait()


def in_child(held):
    assert not any(handle.is_running for handle in handles), "a job runs in the child"
    assert held is None or held.is_lost, "the child holds the lock"
    trioetcd.blocking.open_client(URL).put("child", "works")


def end(held):
    if ENDING == "exception":
        raise KeyError("the program has failed")
    if ENDING == "fork" and CLIENT == "blocking":
        if not (pid := os.fork()):
            in_child(held)
            sys.exit()  # through the parent's blocks and exit handlers
        say(f"child's status {os.waitpid(pid, 0)[1]}")
    elif ENDING == "fork":  # neither event loop can continue in a child
        child = multiprocessing.get_context("fork").Process(target=in_new_thread, args=[held])
        child.start()
        child.join()
        say(f"child's status {child.exitcode}")


def in_new_thread(held):
    thread = threading.Thread(target=in_child, args=[held])
    thread.start()
    thread.join()


def blocking_main():
    def finishes(claim):
        say("job begun")
        while not is_shutting_down():
            time.sleep(POLL_SECONDS)
        time.sleep(5 * POLL_SECONDS)
        client.put(b"finished/" + claim.key, "")

    def wait_for_lock():
        with suppress(RuntimeError):  # the client is closed
            client.lock("lock", ttl=TTL).acquire()

    def live(held=None):
        say("ready")
        # A signal's exception can break the lock inside `Event.wait`, which then raises its own.
        while not told["end"].is_set():
            time.sleep(POLL_SECONDS)
        end(held)
        if ENDING == "fork":
            told["exit"].wait()

    client = trioetcd.blocking.open_client(URL)
    if ACTIVITY == "waits" and ENDING in ("ctrl-c", "sigterm"):
        say("ready")
        wait_for_lock()
    elif ACTIVITY == "waits":
        threading.Thread(target=wait_for_lock, daemon=True).start()
        live()
    elif ACTIVITY == "holds":
        client.lock("never released", ttl=TTL).acquire()
        with client.lock("lock", ttl=TTL) as lock:
            live(lock)
    else:
        start_jobs(client, finishes, grace=TTL)
        start_jobs(client, overruns, grace=0)
        live()
    if ENDING == "close":
        client.close()


async def async_main(library, open_client):
    async def until(condition):
        while not condition():
            await library.sleep(POLL_SECONDS)

    async def finishes(claim):
        say("job begun")
        await until(is_shutting_down)
        await library.sleep(5 * POLL_SECONDS)
        await client.put(b"finished/" + claim.key, "")

    async def endless(claim):
        say("job begun")
        await library.sleep(TTL)

    async def wait_for_lock():
        async with client.lock("lock", ttl=TTL):
            raise AssertionError("the test holds this lock")

    async def live(held=None):
        say("ready")
        await until(told["end"].is_set)
        end(held)
        if ENDING == "fork":
            await until(told["exit"].is_set)

    async with open_client(URL) as client:
        if ACTIVITY == "waits" and library is asyncio:
            task = asyncio.create_task(wait_for_lock())
            try:
                await live()
            finally:
                task.cancel()  # and, as many programs do, do not wait for it
        elif ACTIVITY == "waits":
            async with background_tasks(wait_for_lock):
                await live()
        elif ACTIVITY == "holds":
            async with client.lock("lock", ttl=TTL) as lock:
                await live(lock)
        else:
            start_jobs(client, finishes, grace=TTL)
            start_jobs(client, overruns, grace=0)
            start_jobs(client, endless, grace=0.1)
            await live()


signal.signal(signal.SIGINT, signal.default_int_handler)  # a shell's background job ignores it
signal.signal(signal.SIGTERM, lambda *_: sys.exit(7))
threading.Thread(target=read_commands, daemon=True).start()
if CLIENT == "blocking":
    blocking_main()
elif CLIENT == "asyncio":
    asyncio.run(async_main(asyncio, trioetcd.aio.open_client))
else:
    trio.run(async_main, trio, trioetcd.open_client)
if ENDING == "close":
    say("closed")
    told["exit"].wait()
