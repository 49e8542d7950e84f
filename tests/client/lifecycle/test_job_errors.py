"""Nothing that a job's function raises or leaves behind stalls its schedule or its client."""

import pytest

from tests.client.lifecycle.guarantees import RUN, check_job_errors
from tests.client.lifecycle.process import CLIENTS, PROGRAMS, output_of
from tests.prerequisites import require_module

pytestmark = pytest.mark.realtime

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
    check_job_errors(server, kind)


CALLERS = [*(f"{kind} {{}} plain" for kind in CLIENTS), "trio {} async", "asyncio {} async"]
USES = [caller.format(recipe) for caller in CALLERS for recipe in ("queue", "schedule")]


@pytest.mark.parametrize("use", [*USES, "blocking watch plain", "blocking watch on_error"])
def test_no_odd_exception_or_result_stops_the_work(server, use):
    output = output_of(PROGRAMS / "odd_jobs.py", server.url, *use.split())
    assert output.splitlines()[-1] == "0 cases remain"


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
