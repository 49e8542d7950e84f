"""The blocking client under gevent, patched before or after trioetcd is imported."""

import sys

import pytest
import trio

from tests.client.lifecycle.process import output_of
from trioetcd import TLSSettings, open_node

pytestmark = pytest.mark.realtime

PATCH = "from gevent import monkey; monkey.patch_all()\n"
OPEN = """
import sys, trioetcd
url, secure_url, folder = sys.argv[1:]
client = trioetcd.blocking.open_client(url.replace("127.0.0.1", "localhost"))
"""
WORK = """
import gevent, gevent.event, gevent.queue

def count():
    with client.lock("l"):
        n = int(client.text("n", "0"))
        gevent.sleep(0.001)
        client.put("n", n + 1)
gevent.joinall([gevent.spawn(count) for _ in range(5)], raise_error=True)
assert client.text("n") == "5"

# A greenlet that waits for a lock blocks no other, and can be killed.
with client.lock("l"):
    waiter = gevent.spawn(count)
    while client.count_prefix("l/") < 2:
        pass
    waiter.kill()
    assert client.count_prefix("l/") == 1

# Timeouts belong to their greenlet.
with trioetcd.blocking.timeout(0):
    assert gevent.spawn(client.text, "n").get() == "5"
with gevent.Timeout(0.01, False):
    next(client.watch("never"))

seen = gevent.queue.Queue()
with client.watch_callback(seen.put, "n"):
    client.stm(lambda stm: stm.put("n", stm.text("n") + "0"))
    assert seen.get().events[0].text == "50"

tls = trioetcd.TLSSettings(trusted_ca_file=f"{folder}/ca.pem")
with trioetcd.blocking.open_client(secure_url, tls=tls) as secure:
    assert secure.maintenance.save_snapshot(f"{folder}/snapshot").size_bytes

client.lock("left at exit").acquire()
"""


@pytest.mark.parametrize("start", [PATCH + OPEN, OPEN + PATCH], ids=["patched first", "preloaded"])
async def test_greenlets_share_a_client(start, tmp_path):
    for command in (["init"], ["node", "server", "--hosts", "127.0.0.1"]):
        certs = [sys.executable, "-m", "trioetcd", "util", "certs", *command, "--dir", tmp_path]
        await trio.run_process(certs, capture_stdout=True)
    tls = TLSSettings(cert_file=f"{tmp_path}/server.pem", key_file=f"{tmp_path}/server-key.pem")
    listen = ["http://127.0.0.1:0", "https://127.0.0.1:0"]
    async with open_node(listen=listen, tls=tls) as node, node.client() as client:
        command = [sys.executable, "-W", "ignore", "-c", start + WORK, *node.client_urls, tmp_path]
        with trio.fail_after(120):
            done = await trio.run_process(command, capture_stderr=True, check=False)
        assert (done.returncode, done.stderr.decode()) == (0, "")
        assert await client.leases() == []


# A hub that wakes up after the interpreter has been finalized crashes the process.
SLOW_HUB = """
import gevent.hub, os, sys, trioetcd

def destroy(hub):
    is_closing.append(True)
    gevent.sleep(0.3)
    original(hub)
    os.write(1, b"closed")

is_closing, original, gevent.hub.Hub.destroy = [], gevent.hub.Hub.destroy, destroy
trioetcd.blocking.open_client(sys.argv[1]).put("a", "1")
while not is_closing:
    gevent.sleep(0.001)
"""


def test_the_exit_waits_for_the_thread_of_a_dropped_client(etcd):
    assert output_of("-W", "ignore", "-c", PATCH + SLOW_HUB, etcd.url) == "closed"
