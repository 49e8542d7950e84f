"""A member that refuses clients fails no call of Go's client, if that has other endpoints."""

import json
import subprocess
import sys

import pytest

from tests.interop.processes import clean_environment
from tests.interop.proxy_process import running_proxy
from tests.interop.trio_of_servers import NAMES, Trio, started, until_one_leads
from tests.polling import wait_until
from trioetcd.wire.errors import ClusterUnprotected
from trioetcd.wire.grpc.go_clients import NEVER_SENT

PATIENT = "--command-timeout=60s", "--dial-timeout=60s"
ROUNDS = 6
each_version = pytest.mark.parametrize("version", ["3.4", "3.5"])


@pytest.fixture(scope="module")
def members(tmp_path_factory):
    """Three members.  The last refuses, because it has a root password in an open cluster."""
    trio = Trio(tmp_path_factory.mktemp("refusing"))
    with started([trio.member(name) for name in NAMES]) as members:
        until_one_leads(members)
        refusing = members[-1]
        refusing.stop()
        refusing._environment["ETCD_ROOT_PASSWORD"] = "secret"
        refusing.ready_line = "published local member"
        refusing.start()
        until_one_leads(members[:-1])
        wait_until(
            lambda: ClusterUnprotected.text in refusing.etcdctl("get", "a", check=False).stderr
        )
        yield members


@each_version
def test_each_write_succeeds_once_with_all_endpoints(members, version: str):
    def etcdctl(*words: str) -> str:
        others = ",".join(member.address for member in members[:-1])
        return (
            members[-1].etcdctl(f"--endpoints={others}", *PATIENT, *words, version=version).stdout
        )

    for _ in range(ROUNDS):
        etcdctl("put", version, "value")
        assert etcdctl("lock", "job", "echo", "held") == "held\n"  # its calls visit all members
    assert json.loads(etcdctl("get", version, "-w=json"))["kvs"][0]["version"] == ROUNDS


@each_version
def test_a_write_fails_with_only_that_endpoint_and_a_read_names_the_cause(members, version: str):
    def error_of(*words: str) -> str:
        done = members[-1].etcdctl(*PATIENT, *words, version=version, check=False)
        assert done.returncode
        return done.stderr.splitlines()[-1]

    assert NEVER_SENT in error_of("put", "refused", "")
    assert ClusterUnprotected.text in error_of("get", "refused")
    assert members[0].etcdctl("get", "refused").stdout == ""


def test_our_own_command_names_the_cause_for_a_write(members):
    command = [sys.executable, "-m", "trioetcd", "ctl", f"--endpoints={members[-1].address}"]
    done = subprocess.run(
        [*command, *PATIENT[1:], "put", "a", "1"], capture_output=True, env=clean_environment()
    )
    assert ClusterUnprotected.text in done.stderr.decode()


def test_our_own_command_repeats_a_write_behind_gos_proxy(members, tmp_path):
    def put_behind_proxy(*behind) -> list[subprocess.CompletedProcess[bytes]]:
        flag = "--endpoints=" + ",".join(member.address for member in behind)
        with running_proxy(tmp_path, flag, kind="etcd-3.5.1") as proxy:
            command = [sys.executable, "-m", "trioetcd", "ctl", f"--endpoints={proxy.address}"]
            words = [*command, *PATIENT, "put", "proxied", ""]
            return [
                subprocess.run(words, capture_output=True, env=clean_environment()) for _ in behind
            ]

    assert [done.returncode for done in put_behind_proxy(*members)] == [0, 0, 0]
    assert b"refuses clients" in put_behind_proxy(members[-1])[0].stderr
    stored = json.loads(members[0].etcdctl("get", "proxied", "-w=json").stdout)
    assert stored["kvs"][0]["version"] == 3
