"""The FastAPI service of three embedded members, with failing items and killed processes."""

import json
import os
import signal
import socket
import subprocess
import sys
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException
from urllib.parse import urlencode, urlsplit

import pytest

from tests.architecture.source import ROOT
from tests.free_port import free_port
from tests.polling import TIMEOUT_SECONDS, wait_until
from trioetcd import NodeSettings, blocking, errors

NAMES = "abc"


class Service:
    def __init__(self, directory):
        self.directory = directory
        self.ports = {name: free_port() for name in NAMES}
        self.founders = {name: (f"http://127.0.0.1:{free_port()}",) for name in NAMES}
        self.processes = {}

    def start(self, *names):
        self.launch(*names)
        wait_until(lambda: all(self.request(name, "GET", "/mails") for name in names))

    def launch(self, *names):
        founders = ",".join(f"{name}={url}" for name, (url,) in self.founders.items())
        command = [sys.executable, "-m", "uvicorn", "examples.fastapi_cluster:app"]
        for name in names:
            environ = {"NAME": name, "FOUNDERS": founders, "REPORT_CRON": "* * * * * *"}
            with open(self.directory / name, "a") as output:
                self.processes[name] = subprocess.Popen(
                    [
                        *command,
                        f"--app-dir={ROOT}",
                        f"--port={self.ports[name]}",
                        "--no-access-log",
                    ],
                    cwd=self.directory,
                    env=os.environ | environ,
                    stdout=output,
                    stderr=output,
                )

    def end(self, name, number=signal.SIGKILL):
        self.processes[name].send_signal(number)
        self.processes[name].wait(TIMEOUT_SECONDS)
        del self.processes[name]

    def request(self, name, method, path, body=None, **query):
        """The JSON of the response; empty while the process or its cluster is unavailable."""
        web = HTTPConnection("127.0.0.1", self.ports[name], timeout=TIMEOUT_SECONDS)
        with suppress(OSError, HTTPException), closing(web):
            headers = {"Content-Type": "application/json"}
            web.request(method, f"{path}?{urlencode(query)}", body and json.dumps(body), headers)
            response = web.getresponse()
            assert response.status in (200, 202, 503)
            return {} if response.status == 503 else json.load(response)
        return {}

    def configure(self, name, **changes):
        """Change settings through one process, and wait until all processes have them."""
        new = wait_until(lambda: self.request(name, "PUT", "/settings", changes))
        assert changes.items() <= new.items()
        wait_until(
            lambda: all(self.request(one, "GET", "/settings") == new for one in self.processes)
        )

    def dead_letters(self, name):
        wait_until(lambda: self.request(name, "GET", "/mails").get("waiting") == 0)
        return self.request(name, "GET", "/mails")["dead"]

    def output(self, name):
        return (self.directory / name).read_text()

    def lines(self, start):
        """For each printed line that begins so: the process, and the next word."""
        return [
            (name, line.removeprefix(start).split()[0])
            for name in NAMES
            for line in self.output(name).splitlines()
            if line.startswith(f"{start} ")
        ]

    def words(self, start):
        return sorted(word for _, word in self.lines(start))

    def wait_for_report(self):
        before = self.lines("report")
        wait_until(lambda: self.lines("report") != before)


@pytest.fixture
def service(tmp_path):
    service = Service(tmp_path)
    yield service
    for name in list(service.processes):
        service.end(name)
    print(*(path.read_text() for path in sorted(tmp_path.glob("?"))), sep="\n")


@pytest.mark.slow
@pytest.mark.realtime
def test_the_processes_share_their_work_despite_failing_items_and_kills(service):
    service.start(*NAMES)
    service.configure("a", greeting="Hi")

    # As many failing items as workers do not hold up a good one.
    failing = ["bad1", "bad2", "bad3"]
    for address in (*failing, "good@example.com"):
        assert service.request("b", "POST", "/mails", to=address)
    dead = service.dead_letters("c")
    assert sorted(letter["to"] for letter in dead) == failing
    assert all("is not an address" in letter["error"] for letter in dead)
    assert service.words("sending bad1") == ["1", "2", "3"]
    assert service.words("sent good@example.com") == ["Hi"]

    # A process is killed in the middle of an item, which counts as an attempt.
    service.configure("b", send_seconds=3600)
    assert service.request("a", "POST", "/mails", to="slow@example.com")
    [(victim, _)] = wait_until(lambda: service.lines("sending slow@example.com"))
    second, third = sorted(set(NAMES) - {victim})
    service.configure(second, send_seconds=0, greeting="Again")
    service.end(victim)
    assert wait_until(lambda: service.words("sent slow@example.com")) == ["Again"]
    assert service.words("sending slow@example.com") == ["1", "2"]
    service.wait_for_report()

    # The majority is lost, and comes back.
    service.end(second)
    assert service.request(third, "GET", "/settings")["greeting"] == "Again"
    service.start(victim, second)
    assert service.dead_letters(victim) == dead
    assert service.request(victim, "POST", "/mails/requeue", letter=dead[0]["id"])
    wait_until(lambda: len(service.lines(f"sending {dead[0]['to']}")) > 3)
    service.wait_for_report()
    service.end(second, signal.SIGTERM)
    assert "Application shutdown complete" in service.output(second)

    # A process whose member is removed exits with the reason.
    settings = NodeSettings(
        name=second, founders=service.founders, data_dir=service.directory / f"{second}.etcd"
    )
    with (
        blocking.timeout(TIMEOUT_SECONDS),
        blocking.open_node(settings) as node,
        node.client() as client,
    ):
        [member] = [one for one in client.cluster.members() if one.name == third]
        wait_until(lambda: try_to_remove(client, member.id))
        service.processes[third].wait(TIMEOUT_SECONDS)
    assert "NodeStopped" in service.output(third)

    periods = service.words("report")
    assert len(periods) == len(set(periods))


@pytest.mark.realtime
def test_a_process_starts_despite_an_invalid_key_and_can_correct_it(service):
    service.founders = {"a": service.founders["a"]}
    settings = NodeSettings(
        name="a", founders=service.founders, data_dir=service.directory / "a.etcd"
    )
    with blocking.open_node(settings) as node, node.client() as client:
        client.put("config/send_seconds", "soon")
    service.start("a")
    assert "'config/send_seconds' is not a valid float" in service.output("a")
    service.configure("a", send_seconds=2)


@pytest.mark.realtime
@pytest.mark.parametrize(("number", "is_early"), [(signal.SIGTERM, False), (signal.SIGINT, True)])
def test_a_signal_ends_a_process_that_waits_for_the_others(service, number, is_early):
    def member_listens():
        with socket.socket() as peer:
            return peer.connect_ex(("127.0.0.1", urlsplit(service.founders["a"][0]).port)) == 0

    service.launch("a")
    wait_until(
        lambda: "Started server process" in service.output("a") if is_early else member_listens()
    )
    service.end("a", number)
    assert "Traceback" not in service.output("a")


def try_to_remove(client, member_id):
    """A member refuses removals until it has been connected to the others for some seconds."""
    with suppress(errors.UnhealthyCluster, errors.NoAnswer):
        client.cluster.remove(member_id)
    return member_id not in [one.id for one in client.cluster.members()]
