"""Three `trioetcd serve` processes keep serving Go's etcdctl when their leader is killed."""

import time

from tests.interop.processes import READY_SECONDS
from tests.interop.trio_of_servers import NAMES, Trio, started, until_one_leads

ETCDCTL = "3.5"  # the one from PyPI


def etcdctl(member, *arguments):
    """Repeat a command that an election interrupts, as a client of any etcd must."""
    deadline = time.monotonic() + READY_SECONDS
    while (done := member.etcdctl(*arguments, version=ETCDCTL, check=False)).returncode:
        assert "leader" in done.stderr or "deadline exceeded" in done.stderr, done.stderr
        assert time.monotonic() < deadline, done.stderr
    return done.stdout.split()


def test_writes_survive_and_continue_when_the_leader_is_killed(tmp_path):
    cluster = Trio(tmp_path)
    with started([cluster.member(name) for name in NAMES]) as members:
        leader = until_one_leads(members, version=ETCDCTL)
        first, second = (member for member in members if member is not leader)
        assert etcdctl(leader, "put", "a", "before") == ["OK"]

        leader.kill()
        assert etcdctl(first, "put", "b", "after") == ["OK"]
        assert etcdctl(second, "get", "a", "c") == ["a", "before", "b", "after"]

        leader.start()
        assert etcdctl(leader, "get", "a", "c") == ["a", "before", "b", "after"]
