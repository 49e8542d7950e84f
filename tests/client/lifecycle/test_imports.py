"""What a client imports into its program, and what it needs of Trio."""

import sys

import pytest

from tests.architecture.source import ROOT
from tests.client.lifecycle.process import CLIENTS, output_of
from tests.prerequisites import require_module
from trioetcd.process.trio_internals import NEWEST_TESTED

USES_ALL_CLIENTS = """
import asyncio, dataclasses, sys, trio, trioetcd
Config = dataclasses.make_dataclass("Config", [])

async def main(open_client):
    async with open_client(sys.argv[1]) as client, client.lock("lock"), client.presence("here"):
        async with client.settings("config/", Config), client.barrier("barrier").held():
            await client.queue("jobs").put_many("item" for _ in range(1))
        async with client.queue("jobs").take():
            await client.maintenance.status()
        async for period in client.schedule(repr(open_client), every=0.01):
            async with period:
                break

trio.run(main, trioetcd.open_client)
asyncio.run(main(trioetcd.aio.open_client))
with trioetcd.blocking.open_client(sys.argv[1]) as client, client.lock("lock"):
    client.schedules()
"""
# Our dependencies, and theirs.
LIBRARIES = {"trio", "attr", "attrs", "idna", "outcome", "sniffio", "sortedcontainers"}
LIBRARIES |= {"trioetcd", "h2", "hpack", "hyperframe", "h11", "google", "cronsim", "webencodings"}


@pytest.mark.slow
def test_clients_import_only_the_libraries_that_they_need(server):
    before = "import sys; before = set(sys.modules)"
    after = "print(*set(sys.modules) - before)"
    modules = set(output_of("-c", before + USES_ALL_CLIENTS + after, server.url).split())
    packages = {name.partition(".")[0] for name in modules} - sys.stdlib_module_names
    generated = ("_sysconfigdata", "_missing_stdlib_info")  # by Python's build, and so not listed
    assert {name for name in packages if not name.startswith(generated)} <= LIBRARIES
    unwanted = {"trio.testing", "unittest", "doctest", "pdb", "trioetcd.server", "trioetcd.testing"}
    assert modules & unwanted == set()


FIRST_SETTINGS = """
import dataclasses, datetime, decimal, freezegun, sys, trioetcd
from pyfakefs.fake_filesystem_unittest import Patcher
fields = dict(day=datetime.date, moment=datetime.datetime, price=decimal.Decimal)
Config = dataclasses.make_dataclass("Config", fields.items())
client = trioetcd.blocking.open_client(sys.argv[1])
for name, value in zip(fields, ["2030-01-02", "2030-01-02T03:04:05Z", "1.50"]):
    client.put(f"config/{name}", value)

def show():
    with client.settings("config/", Config) as config:
        print(*vars(config.current).values())

with Patcher() if sys.argv[2] == "pyfakefs" else freezegun.freeze_time("2020-01-01"):
    show()
show()
"""


@pytest.mark.slow
@pytest.mark.parametrize("tool", ["pyfakefs", "freezegun"])
def test_the_first_settings_can_be_read_under_a_test_tool(server, tool):
    require_module("pyfakefs")
    lines = output_of("-c", FIRST_SETTINGS, server.url, tool).splitlines()
    assert lines == 2 * ["2030-01-02 2030-01-02 03:04:05+00:00 1.50"]


# After `chroot`, every import fails as it does here.
WITHOUT_FILES = """
import asyncio, dataclasses, datetime, decimal, sys, trio, trioetcd
url, kind = sys.argv[1:]
fields = dict(moment=datetime.datetime, pause=datetime.timedelta, price=decimal.Decimal)
Config = dataclasses.make_dataclass("Config", fields.items())

async def main(open_client):
    sys.meta_path.clear()
    async with open_client(url) as client, client.cache("config/"):
        async with client.settings("config/", Config) as config:
            print(config.current.price)

if kind == "trio":
    trio.run(main, trioetcd.open_client)
elif kind == "asyncio":
    asyncio.run(main(trioetcd.aio.open_client))
else:
    client = trioetcd.blocking.open_client(url)
    sys.meta_path.clear()
    with client, client.cache("config/"), client.settings("config/", Config) as config:
        print(config.current.price)
"""


@pytest.mark.slow
@pytest.mark.parametrize("client", CLIENTS)
def test_the_first_settings_and_cache_import_nothing(server, client):
    values = {"moment": "2030-01-02T03:04:05Z", "pause": "1m".encode("utf-16"), "price": "1.50"}
    for name, value in values.items():
        server.client.put(f"config/{name}", value)
    assert output_of("-c", WITHOUT_FILES, server.url, client) == "1.50\n"


NAMES_THE_CLASSES = """
import dataclasses, sys, trioetcd
from trioetcd.client import Barrier, Presence, Queue, Schedule
client = trioetcd.blocking.open_client(sys.argv[1])
sys.meta_path.clear()
with client, client.lock("lock"), client.presence("here"), client.barrier("barrier").held():
    client.queue("jobs").put("item")
    with client.queue("jobs").take(), next(iter(client.schedule("job", every=0.01))):
        print("done")
"""


@pytest.mark.slow
def test_other_recipes_import_nothing_once_their_classes_are_imported(server):
    assert output_of("-c", NAMES_THE_CLASSES, server.url) == "done\n"


# Trio's own modules keep their references, so this hides the private modules only from trioetcd.
WITHOUT_PRIVATE_MODULES = """
import sys, trio
del trio._core._run
sys.modules["trio._core._run"] = None
"""
FEATURES = {
    "gevent": """
from gevent import monkey; monkey.patch_all()
trioetcd.blocking.open_client(sys.argv[1]).get("a")
""",
    "freezegun": """
import freezegun, warnings; warnings.simplefilter("error", RuntimeWarning)
trio.run(main, trioetcd.open_client)
""",
    "simulation": """
from trioetcd.process.trio_internals import repeatable
repeatable(1).__enter__()
""",
}


@pytest.mark.slow
@pytest.mark.parametrize("feature", FEATURES)
def test_with_an_untested_trio_only_a_feature_that_needs_private_names_fails(server, feature):
    attempt = f"try: exec({FEATURES[feature]!r})\nexcept Exception as error: print(error)"
    output = output_of("-c", WITHOUT_PRIVATE_MODULES + USES_ALL_CLIENTS + attempt, server.url)
    assert output.startswith("trioetcd cannot ")
    assert feature in output
    assert f"pip install 'trio=={NEWEST_TESTED}.*'" in output


def test_the_message_names_the_release_of_trio_that_the_tests_use():
    assert f"\ntrio=={NEWEST_TESTED}." in (ROOT / "scripts/requirements.txt").read_text("utf-8")
