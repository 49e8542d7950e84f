"""Programs of the last release and of this one meet at the same barriers."""

import subprocess
import sys
from contextlib import ExitStack, contextmanager
from itertools import permutations, product

import pytest

from tests.interop.processes import ROOT
from tests.polling import wait_until
from tests.promises.history import LAST_RELEASE
from trioetcd import blocking

pytestmark = pytest.mark.realtime
PARTICIPANT = """
import os, sys, trioetcd

assert trioetcd.__file__.startswith(os.getcwd())
client = trioetcd.blocking.open_client(sys.argv[1])
for line in sys.stdin:
    name, own = line.split()
    with client.double_barrier(name, 3).inside():
        client.put(f"entered/{name}/{own}", "")
        client.barrier(f"gates/{own}").wait()
        client.put(f"finished/{name}/{own}", "")
    client.put(f"left/{name}/{own}", client.count_prefix(f"finished/{name}/"))
"""


@contextmanager
def participant(source, url: str):
    command = [sys.executable, "-c", PARTICIPANT, url]
    with subprocess.Popen(command, cwd=source, stdin=subprocess.PIPE, text=True) as process:
        try:
            yield process
        finally:
            process.kill()


def wait_for_keys(client, prefix: str, count: int) -> None:
    wait_until(
        lambda: client.count_prefix(prefix) == count,
        60,
        lambda: client.get_prefix(""),
        interval=0.01,
    )


def test_both_releases_arrive_and_finish_in_any_order(sources, etcd):
    with ExitStack() as stack:
        client = stack.enter_context(blocking.open_client(etcd.url))
        releases = sources[LAST_RELEASE], ROOT, ROOT
        programs = [stack.enter_context(participant(one, etcd.url)) for one in releases]
        orders = product(permutations(range(3)), [(0, 1, 2), (2, 1, 0)])
        for name, (arrivals, departures) in enumerate(orders):
            for count, own in enumerate(arrivals, 1):
                assert client.count_prefix(f"entered/{name}/") == 0
                client.barrier(f"gates/{own}").hold()
                print(name, own, file=programs[own].stdin, flush=True)
                wait_for_keys(client, f"{name}/waiters/", count)
            wait_for_keys(client, f"entered/{name}/", 3)
            for count, own in enumerate(departures, 1):
                client.barrier(f"gates/{own}").release()
                wait_for_keys(client, f"finished/{name}/", count)
            wait_for_keys(client, f"left/{name}/", 3)
            assert [kv.text for kv in client.get_prefix(f"left/{name}/")] == ["3"] * 3
            assert client.count_prefix(f"{name}/") == 0
