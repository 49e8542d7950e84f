"""The gunicorn service, preloaded, while its workers are killed."""

import json
import os
import signal
import subprocess
import sys
from contextlib import closing, suppress
from http.client import HTTPConnection, HTTPException

import pytest

from tests.architecture.source import ROOT
from tests.free_port import free_port
from tests.polling import wait_until
from trioetcd.testing import serve

MODULE = "examples.gunicorn_service"


@pytest.mark.realtime
def test_workers_follow_the_settings_and_share_the_job(tmp_path):
    port = free_port()

    def page(**expected):
        with suppress(OSError, HTTPException), closing(HTTPConnection("127.0.0.1", port)) as web:
            web.request("GET", "/")
            found = json.load(web.getresponse())
            return found if expected.items() <= found.items() else None

    command = [sys.executable, "-m", "gunicorn", "--preload", "--workers=2"]
    command += [f"--bind=127.0.0.1:{port}", f"--config=python:{MODULE}", f"{MODULE}:app"]
    with serve() as server:
        client = server.client
        environ = {"ETCD_URL": server.url, "REPORT_SECONDS": "1", "HOME": str(tmp_path)}
        with subprocess.Popen(command, cwd=ROOT, env=os.environ | environ) as master:
            try:
                wait_until(lambda: page(greeting="hello"))
                client.put("service/config/greeting", "hi")
                wait_until(lambda: page(greeting="hi"))
                killed = set()
                for count in (1, 2):  # until both first workers are gone

                    def last_reporter(count=count):
                        reports = client.get_prefix("service/reports/").items
                        return len(reports) > count and {int(reports[-1].text)} - killed

                    [worker] = wait_until(last_reporter)
                    os.kill(worker, signal.SIGKILL)
                    killed.add(worker)
                client.put("service/config/limit", 3)
                assert wait_until(lambda: page(greeting="hi", limit=3))["worker"] not in killed
                wait_until(last_reporter)
            finally:
                master.terminate()
        assert {kv.version for kv in client.get_prefix("service/reports/")} == {1}
