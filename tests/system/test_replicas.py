"""Replicas as processes, started by scripts/local_cluster.py, with etcd's tools and ours."""

import json
import subprocess
import sys
from itertools import takewhile

import pytest

from tests.free_port import free_port
from tests.interop.etcd_programs import program
from tests.interop.processes import clean_environment
from tests.system.local_cluster import started

CTL = (sys.executable, "-m", "trioetcd", "ctl")


@pytest.mark.realtime
def test_etcdctl_reads_watches_and_locks_through_a_replica(tmp_path):
    etcdctl = (program("3.5", "etcdctl"),)
    ports = [free_port() for _ in range(10)]
    with started(tmp_path, ports, "--replicas", "2") as cluster:
        hint = "".join(takewhile(lambda line: not line.startswith("Ctrl-C"), cluster.stdout))
        assert "replica2" in hint
        endpoint = f"--endpoints=127.0.0.1:{ports[6]}"

        def run(tool: tuple[str, ...], *words: str) -> str:
            command = [*tool, endpoint, *words]
            return subprocess.check_output(command, text=True, env=clean_environment(), timeout=30)

        assert run(etcdctl, "put", "a", "1") == "OK\n"
        assert run(etcdctl, "get", "a") == run(etcdctl, "get", "a", "--consistency=s") == "a\n1\n"
        assert run(etcdctl, "lock", "job", "echo", "locked") == "locked\n"
        command = [*etcdctl, endpoint, "watch", "a", "--rev=1"]
        with subprocess.Popen(command, stdout=subprocess.PIPE, env=clean_environment()) as watch:
            lines = [watch.stdout.readline() for _ in range(3)]
            watch.kill()
        assert lines == [b"PUT\n", b"a\n", b"1\n"]
        assert run(etcdctl, "member", "list").count(", true\n") == 2
        assert run(CTL, "member", "list").count(", replica\n") == 2
        listed = json.loads(run(CTL, "member", "list", "-w=json"))["members"]
        assert {one["name"] for one in listed if "isReplica" in one} == {"replica1", "replica2"}
