"""Leaders of the last release and the jobs of `run_as_leader` share an election."""

import subprocess
import sys
import time
from queue import SimpleQueue

import pytest

from tests.polling import wait_until
from tests.promises.history import LAST_RELEASE

SECONDS = 60
CANDIDATE = """
import os, sys, trioetcd

assert trioetcd.__file__.startswith(os.getcwd())
with trioetcd.blocking.open_client(sys.argv[1]) as client:
    for term in client.terms("chief", "old"):
        with term as leader:
            print(leader.token, flush=True)
            sys.stdin.readline()
"""


@pytest.mark.slow
def test_old_and_new_leaders_take_turns(sources, etcd):
    client, tokens, terms = etcd.client, [], SimpleQueue()

    def lead(leader):
        terms.put(leader.token)
        while not leader.is_lost:
            time.sleep(0.01)

    def line() -> list[str]:
        return [kv.text for kv in client.get_prefix("chief/", order_by="create")]

    command, pipe = [sys.executable, "-c", CANDIDATE, etcd.url], subprocess.PIPE
    source = sources[LAST_RELEASE]
    with subprocess.Popen(command, cwd=source, stdin=pipe, stdout=pipe, text=True) as old:
        try:
            tokens.append(int(old.stdout.readline()))
            job = client.run_as_leader("chief", lead, value="new")
            wait_until(lambda: line() == ["old", "new"])
            assert terms.empty()

            print(file=old.stdin, flush=True)
            tokens.append(terms.get(timeout=SECONDS))
            wait_until(lambda: line() == ["new", "old"])

            job.stop()
            tokens.append(int(old.stdout.readline()))
            assert line() == ["old"]
        finally:
            old.kill()
    assert tokens[0] < tokens[1] < tokens[2]
