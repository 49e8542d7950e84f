"""The Flask site under gunicorn, through reloads, kills and outages of a real server."""

import json
import logging
import os
import signal
import subprocess
import sys
import time
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException

import pytest

from tests.architecture.source import ROOT
from tests.free_port import free_port
from tests.interop.processes import running
from tests.polling import wait_until
from trioetcd import NoAnswer, blocking

MODULE = "examples.flask_site"
TTL = 3
WORKERS = 2
# Without `--preload`, each worker imports the site and starts its background work.
WSGI = f"from {MODULE} import app, post_worker_init\npost_worker_init(None)\n"


class Site:
    def __init__(self, client: blocking.Client) -> None:
        self.client = client
        self.port = free_port()

    def page(self, **expected):
        connection = HTTPConnection("127.0.0.1", self.port, timeout=5)
        with suppress(OSError, HTTPException), closing(connection) as web:
            web.request("GET", "/")
            found = json.load(web.getresponse())
            return found if expected.items() <= found.items() else None

    def has_new_worker(self, old: list[int]) -> bool:
        page = self.page(level=logging.DEBUG)
        return page is not None and page["worker"] not in old

    def candidates(self) -> list[int]:
        """The process ids in the election, the leader's first."""
        return [int(kv.text) for kv in self.client.get_prefix("site/leader/", order_by="create")]

    def wait_for_leader(self, gone=()) -> list[int]:
        """Wait until all workers campaign, none is among `gone`, and the first does its work."""
        since = []

        def working():
            with suppress(NoAnswer):
                workers, page = self.candidates(), self.client.get("site/front-page")
                if page is None or len(workers) != WORKERS or set(workers) & set(gone):
                    return None
                since.append(page.mod_revision)
                is_fresh = page.mod_revision > since[0]
                return is_fresh and page.text == f"rendered by {workers[0]}" and workers

        return wait_until(working)


@pytest.mark.realtime
@pytest.mark.parametrize("preloads", [True, False], ids=["preload", "no-preload"])
def test_the_site_survives_reloads_kills_and_outages(tmp_path, preloads):
    (tmp_path / "wsgi.py").write_text(WSGI)
    log = tmp_path / "gunicorn.log"
    with running("trioetcd", tmp_path) as server, blocking.open_client(server.client_url) as client:
        site = Site(client)
        command = [sys.executable, "-m", "gunicorn", f"--workers={WORKERS}"]
        command += [f"--bind=127.0.0.1:{site.port}", f"--pythonpath={tmp_path}"]
        preloading = ["--preload", f"--config=python:{MODULE}", f"{MODULE}:app"]
        command += preloading if preloads else ["wsgi:app"]
        environ = {"ETCD_URL": server.client_url, "LEADER_TTL": str(TTL), "HOME": str(tmp_path)}
        with (
            log.open("w") as output,
            subprocess.Popen(command, cwd=ROOT, env=os.environ | environ, stderr=output) as master,
        ):
            try:
                workers = site.wait_for_leader()
                client.put("site/config/log_level", "DEBUG")
                wait_until(lambda: site.page(level=logging.DEBUG))

                master.send_signal(signal.SIGHUP)
                workers = site.wait_for_leader(gone=workers)
                assert "shutdown" not in log.read_text()  # the leader has resigned in its grace
                assert site.page(level=logging.DEBUG)

                os.kill(workers[0], signal.SIGKILL)
                workers = site.wait_for_leader(gone=workers[:1])

                server.kill()
                time.sleep(TTL + 1)
                assert site.page(level=logging.DEBUG)
                server.start()
                assert sorted(site.wait_for_leader()) == sorted(workers)

                server.kill()
                master.send_signal(signal.SIGHUP)
                waiting = "cannot run yet" if preloads else "waiting for the cluster"
                wait_until(lambda: log.read_text().count(waiting) >= WORKERS, what=log.read_text)
                if preloads:
                    wait_until(lambda: site.has_new_worker(workers))
                server.start()
                site.wait_for_leader(gone=workers)
                client.put("site/config/greeting", "hi")
                client.put("site/config/log_level", "WARNING")
                wait_until(lambda: site.page(greeting="hi", level=logging.WARNING))
            finally:
                master.terminate()
        assert site.candidates() == []
    assert "Traceback" not in log.read_text()
