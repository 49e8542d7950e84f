"""Real servers whose flags a test edits between their startups, driven by Go's etcdctl."""

import json
import shutil
import time
from pathlib import Path

from tests.free_port import free_port
from tests.interop.processes import READY_SECONDS, Server
from tests.polling import assert_in_time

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
            assert_in_time(time.monotonic() < deadline, self.failed(done.stderr))
            time.sleep(RETRY_SECONDS)
        return done.stdout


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

    def single_member(self) -> Machine:
        member = self.new()
        member.start()
        member.insist("put", "first", "")
        return member

    def add(self, through: Machine) -> Machine:
        new = self.new()
        printed = through.insist("member", "add", new.name, f"--peer-urls={new.url}")
        new.listed = printed.split('ETCD_INITIAL_CLUSTER="')[1].split('"')[0]
        new.settings["initial-cluster-state"] = "existing"
        new.start()
        return new

    def close(self) -> None:
        for machine in self._all:
            machine.kill()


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
