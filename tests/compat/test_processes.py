"""What needs a process of its own: `install`, libraries that import etcd3, and forks."""

import subprocess
import sys

import pytest

from tests.compat.conftest import port_of

pytestmark = pytest.mark.slow


@pytest.fixture
def run(server):
    def run(program: str) -> list[str]:
        start = f"import os, sys\nADDRESS = dict(host='127.0.0.1', port={port_of(server.url)})\n"
        command = [sys.executable, "-c", start + program]
        done = subprocess.run(command, capture_output=True, text=True, timeout=120)
        assert done.returncode == 0, done.stderr
        return done.stdout.splitlines()

    return run


def test_only_install_provides_etcd3_and_all_its_submodules(run):
    run("""
import importlib, pkgutil, types, warnings
from trioetcd.compat import etcd3 as ours
ours.client(**ADDRESS).get("a")
assert not {"etcd3", "grpc"} & sys.modules.keys()

warnings.simplefilter("error")
ours.install()
ours.install()
import etcd3.etcdrpc.rpc_pb2
from etcd3.client import Etcd3Client, Transactions
from etcd3.etcdrpc import *
assert etcd3 is ours and callable(etcd3.client) and PutRequest is etcd3.etcdrpc.rpc_pb2.PutRequest
for found in pkgutil.walk_packages(ours.__path__, "etcd3."):
    assert importlib.import_module(found.name) is sys.modules[f"trioetcd.compat.{found.name}"]

sys.modules["etcd3"] = types.ModuleType("etcd3")
with warnings.catch_warnings(record=True, action="always") as caught:
    ours.install()
assert sys.modules["etcd3"] is ours and "already imported" in str(caught[0].message)
""")


def test_apscheduler_keeps_its_jobs_in_etcd(run):
    printed = run("""
import threading
from trioetcd.compat import etcd3
etcd3.install()
from apscheduler.events import EVENT_JOB_EXECUTED
from apscheduler.schedulers.background import BackgroundScheduler

def started():
    scheduler = BackgroundScheduler(timezone="UTC")
    scheduler.add_jobstore("etcd", **ADDRESS)
    scheduler.start(paused=True)
    return scheduler

first = started()
first.add_job("builtins:print", args=["it runs"], id="once", misfire_grace_time=None)
first.add_job("builtins:print", "interval", hours=1, id="hourly")
first.modify_job("hourly", name="renamed")

second, has_run = started(), threading.Event()
second.add_listener(lambda _: has_run.set(), EVENT_JOB_EXECUTED)
second.resume()
has_run.wait()
print(second.get_job("hourly").name)
""")
    assert printed == ["it runs", "renamed"]


def test_a_forked_child_can_use_the_client_but_not_its_parents_locks_and_watches(run):
    printed = run("""
from trioetcd.compat import etcd3
client = etcd3.client(**ADDRESS)
events, _ = client.watch("a")
with client.lock("report") as lock:
    if not os.fork():
        try:
            next(events)
        except RuntimeError as error:
            print(error)
        own, _ = client.watch("a")
        client.put("a", "1")
        print(next(own).value, lock.is_acquired(), lock.release())
        sys.exit()
    print(os.wait()[1], next(events).value, lock.is_acquired())
""")
    assert printed == [
        "a watch stays with the parent process: start it after the fork",
        "b'1' False False",
        "0 b'1' True",
    ]
