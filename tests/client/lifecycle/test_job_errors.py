"""Nothing that a job's function raises or leaves behind stalls its schedule or its client."""

from __future__ import annotations

import pytest

from tests.client.lifecycle.process import CLIENTS, output_of
from tests.prerequisites import require_module

pytestmark = pytest.mark.realtime

# Runs `jobs` on schedules until `is_done()`.
RUN = """
import asyncio, inspect, sys, time, trio, trioetcd
url, kind = sys.argv[1:3]

def start(client):
    for job in jobs:
        if kind != "blocking" or not inspect.iscoroutinefunction(job):
            client.run_on_schedule(job.__name__, job, every=0.01, grace=60)

async def main(library, open_client):
    async with open_client(url) as client:
        start(client)
        while not is_done():
            await library.sleep(0.02)

if kind == "blocking":
    with trioetcd.blocking.open_client(url) as client:
        start(client)
        while not is_done():
            time.sleep(0.02)
elif kind == "asyncio":
    asyncio.run(main(asyncio, trioetcd.aio.open_client))
else:
    trio.run(main, trio, trioetcd.open_client)
"""
ERRORS = """
import asyncio

def errors():
    group = BaseExceptionGroup("", [SystemExit(1), KeyError()])
    exits = [SystemExit(2), KeyboardInterrupt(), GeneratorExit(), asyncio.CancelledError()]
    return [StopIteration(), StopAsyncIteration(), BaseException(), group, *exits]

def plain():
    if plain.errors:
        raise plain.errors.pop()

async def awaited():
    if awaited.errors:
        raise awaited.errors.pop()

plain.errors, awaited.errors = errors(), errors()
jobs = plain, awaited
is_done = lambda: not plain.errors and (kind == "blocking" or not awaited.errors)
"""
DJANGO = """
import django.conf, django.db, sys

database = {"ENGINE": "django.db.backends.sqlite3", "NAME": sys.argv[3]}
django.conf.settings.configure(DATABASES={"default": database})
django.setup()
runs = []

def query():
    runs.append(1)
    django.db.connection.cursor().execute("SELECT 1")
    django.db.connection.connection.close()  # without Django's knowledge

jobs, is_done = [query], lambda: len(runs) >= 5
"""


@pytest.mark.parametrize("kind", CLIENTS)
def test_any_exception_fails_only_its_run(server, kind):
    output = output_of("-c", ERRORS + RUN, server.url, kind)
    assert output.count("'plain' has failed") == 8, output
    assert output.count("'awaited' has failed") == (0 if kind == "blocking" else 8), output
    assert server.client.leases() == []


@pytest.mark.parametrize("kind", ["trio", "blocking"])
def test_a_django_job_gets_a_new_database_connection(server, kind, tmp_path):
    require_module("django")
    assert output_of("-c", DJANGO + RUN, server.url, kind, tmp_path / "db") == ""


ASYNC_DJANGO = """
from asgiref.sync import sync_to_async

async def awaited():
    if kind == "trio":
        return query()
    await sync_to_async(query)()

async def neighbour():  # whose connection the other job must not close
    cursor = await sync_to_async(lambda: django.db.connection.cursor())()
    await asyncio.sleep(0.05)
    await sync_to_async(cursor.execute)("SELECT 1")

jobs = [awaited] if sys.argv[2] == "trio" else [awaited, neighbour]
"""


@pytest.mark.parametrize("kind", ["trio", "asyncio"])
def test_an_async_django_job_gets_a_new_database_connection(server, kind, tmp_path):
    require_module("django")
    assert output_of("-c", DJANGO + ASYNC_DJANGO + RUN, server.url, kind, tmp_path / "db") == ""
