"""The procedures of etcd's operations guide have the same outcome on trioetcd as on Go's etcd.

Each test runs on both, with Go's etcdctl, and makes the same assertions.  The guide's chapters are
"Runtime reconfiguration", "Disaster recovery" and "Transport security model".
"""

from __future__ import annotations

import json
import shutil
import subprocess
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.free_port import free_port
from tests.interop.etcd_process import program
from tests.interop.processes import GO, READY_SECONDS, Server, clean_environment, serve_command

RETRY_SECONDS = 0.2


def new_url() -> str:
    return f"http://127.0.0.1:{free_port()}"


class Machine(Server):
    """A server whose flags can be edited like a file of settings."""

    def __init__(self, kind: str, home: Path, name: str) -> None:
        super().__init__(kind, home, name=name)
        self.name, self.url = name, new_url()
        self.settings: dict[str, str] = {}
        self.listed = f"{name}={self.url}"

    def start(self) -> None:
        urls = dict.fromkeys(("listen-peer-urls", "initial-advertise-peer-urls"), self.url)
        settings = urls | {"initial-cluster": self.listed} | self.settings
        self.flags = [f"--{flag}={value}" for flag, value in settings.items()]
        super().start()

    def start_forced(self) -> None:
        self.settings["force-new-cluster"] = "true"
        self.start()
        del self.settings["force-new-cluster"]

    def insist(self, *arguments: str) -> str:
        """Repeat a command through elections and the five seconds of the strict check."""
        deadline = time.monotonic() + READY_SECONDS
        while (done := self.etcdctl(*arguments, check=False)).returncode:
            assert time.monotonic() < deadline, self.failed(done.stderr)
            time.sleep(RETRY_SECONDS)
        return done.stdout

    @property
    def id(self) -> str:
        [status] = json.loads(self.insist("endpoint", "status", "-w", "json"))
        return f"{status['Status']['header']['member_id']:x}"

    def update(self, url: str) -> None:
        self.insist("member", "update", self.id, f"--peer-urls={url}")
        self.url = url


class Machines:
    def __init__(self, kind: str, home: Path) -> None:
        self.kind, self.home = kind, home
        self._all: list[Machine] = []

    def new(self, name: str = "") -> Machine:
        host = f"m{len(self._all)}"
        self._all.append(Machine(self.kind, self.home / host, name or host))
        return self._all[-1]

    def copy_of(self, original: Machine) -> Machine:
        copy = self.new(original.name)
        shutil.copytree(original.data_dir, copy.data_dir)
        return copy

    def cluster(self, size: int, snapshot: Path | None = None, **settings: str) -> list[Machine]:
        members = [self.new() for _ in range(size)]
        for member in members:
            member.listed = ",".join(f"{one.name}={one.url}" for one in members)
            member.settings = {flag.replace("_", "-"): value for flag, value in settings.items()}
            if snapshot:
                self._restore(snapshot, member)
        start_together(members)
        if not snapshot:
            members[0].insist("put", "first", "")
        return members

    def _restore(self, snapshot: Path, member: Machine) -> None:
        tool = [*serve_command("trioetcd")[:-1], "util"]
        if self.kind in GO:
            tool = [program(GO[self.kind], "etcdctl")]
        flags = [
            f"--name={member.name}",
            f"--data-dir={member.data_dir}",
            f"--initial-cluster={member.listed}",
            f"--initial-advertise-peer-urls={member.url}",
        ]
        command = [*tool, "snapshot", "restore", snapshot, *flags]
        subprocess.run(command, check=True, capture_output=True, env=clean_environment())

    def add(self, through: Machine, *flags: str) -> Machine:
        new = self.new()
        printed = through.insist("member", "add", new.name, f"--peer-urls={new.url}", *flags)
        new.listed = printed.split('ETCD_INITIAL_CLUSTER="')[1].split('"')[0]
        new.settings["initial-cluster-state"] = "existing"
        new.start()
        return new

    def close(self) -> None:
        for machine in self._all:
            machine.kill()


def start_together(members: list[Machine]) -> None:
    with ThreadPoolExecutor(len(members)) as pool:
        list(pool.map(Machine.start, members))


def assert_cluster(members: list[Machine], *keys: str) -> None:
    """Each member accepts a write, has exactly these keys, and lists exactly these members."""
    for member in members:
        member.insist("put", "probe", "")
        found = member.insist("get", "", "--prefix", "--keys-only").split()
        assert set(found) == {"first", "probe", *keys}
        listed = json.loads(member.insist("member", "list", "-w", "json"))["members"]
        assert {one["name"]: one["peerURLs"] for one in listed} == {
            one.name: [one.url] for one in members
        }


@pytest.fixture(params=[pytest.param("etcd-3.5.1", marks=pytest.mark.scheduled), "trioetcd"])
def machines(request, tmp_path: Path) -> Iterator[Machines]:
    with closing(Machines(request.param, tmp_path)) as machines:
        yield machines


def test_a_failed_member_is_replaced_by_a_learner_that_is_then_promoted(machines):
    failed, *others = machines.cluster(3)
    failed_id = failed.id
    failed.kill()
    others[0].insist("put", "without", "")
    others[0].insist("member", "remove", failed_id)
    new = machines.add(others[0], "--learner")
    others[0].insist("member", "promote", new.id)
    assert_cluster([*others, new], "without")


def test_a_member_moves_to_another_machine(machines):
    old, *others = machines.cluster(3)
    old.update(new_url())
    old.stop()
    new = machines.copy_of(old)
    new.url = old.url
    new.start()
    assert_cluster([new, *others])


@pytest.mark.parametrize("change", ["port", "tls"])
def test_all_members_are_updated_first_and_then_restarted_in_turn(machines, change):
    members = machines.cluster(3, peer_auto_tls="true")
    assert_cluster(members)
    for member in members:
        member.update(new_url() if change == "port" else member.url.replace("http", "https"))
        assert_cluster(members)
    for member in members:
        member.restart()
        assert_cluster(members)


def test_members_that_get_certificates_with_their_new_urls_form_a_quorum_again(machines):
    *majority, last = members = machines.cluster(3)
    assert_cluster(members)
    for member in members:
        member.update(member.url.replace("http", "https"))
        member.settings["peer-auto-tls"] = "true"
    assert_cluster(members)
    for member in majority:
        member.kill()
    start_together(majority)
    last.restart()
    assert_cluster(members)


def test_a_mistyped_url_can_be_taken_back_in_a_cluster_of_two(machines):
    members = machines.cluster(2)
    for url in (new_url(), members[0].url):
        members[0].update(url)
        assert_cluster(members)


def test_a_survivor_is_forced_and_gets_a_new_member(machines):
    members = machines.cluster(3)
    for member in members:
        member.stop()
    members[0].start_forced()
    assert_cluster([members[0], machines.add(members[0])])


def test_a_snapshot_is_restored_next_to_its_running_cluster(machines, tmp_path):
    [production] = machines.cluster(1)
    production.insist("snapshot", "save", str(tmp_path / "saved.db"))
    production.insist("put", "production", "")
    assert_cluster(machines.cluster(3, tmp_path / "saved.db"))
    assert_cluster([production], "production")


@pytest.mark.parametrize(("size", "is_forced"), [(1, False), (1, True), (3, True)])
def test_a_copy_of_a_directory_becomes_a_cluster_of_its_own(machines, size, is_forced):
    production = machines.cluster(size)
    production[0].stop()
    clone = machines.copy_of(production[0])
    production[0].start()
    clone.start_forced() if is_forced else clone.start()
    clone.update(clone.url)
    clone.insist("put", "staging", "")
    assert_cluster([clone, machines.add(clone)], "staging")
    assert_cluster(production)
