"""A watch with a callback outlasts failed logins, but not a denied permission."""

import threading
from queue import SimpleQueue

import pytest

from tests.polling import wait_until
from trioetcd import blocking, errors
from trioetcd.testing import serve

pytestmark = pytest.mark.realtime

SECONDS = 30


@pytest.fixture
def server():
    with serve() as running:
        auth = running.client.auth
        auth.add_user("web", "first")
        auth.add_role("reader")
        auth.grant("reader", "a", access="read")
        auth.grant_role("web", "reader")
        auth.add_user("root", "first")
        auth.grant_role("root", "root")
        auth.enable()
        yield running


@pytest.fixture
def root(server):
    with blocking.open_client(server.url, user="root", password="first") as client:
        yield client


class Secret:
    """A `password` function."""

    def __init__(self) -> None:
        self.value: str | Exception = "first"
        self.reads = 0

    def __call__(self) -> str:
        self.reads += 1
        if isinstance(self.value, Exception):
            raise self.value
        return self.value


def refuse_logins(server, root, secret):
    """Change the password, and wait until a watch has had two failed logins."""
    reads = secret.reads
    root.auth.change_password("web", "second")
    server.stop(server.leader)
    server.start()
    wait_until(lambda: secret.reads >= reads + 2, SECONDS)


@pytest.mark.parametrize("stale", ["first", OSError("no file"), RuntimeError("no vault")], ids=repr)
def test_the_watch_continues_without_a_gap_once_a_login_succeeds(server, root, stale, caplog):
    secret, seen = Secret(), SimpleQueue()
    with (
        blocking.open_client(server.url, user="web", password=secret) as client,
        client.watch_callback(seen.put, "a", on_error=seen.put) as watch,
    ):
        secret.value = stale
        refuse_logins(server, root, secret)
        missed = root.put("a", "missed").revision
        secret.value = "second"
        assert seen.get(timeout=SECONDS).revision == missed
    assert (watch.error, caplog.text.count("keeps trying")) == (None, 1)


@pytest.mark.parametrize("closed", ["watch", "client"])
def test_closing_ends_the_retries(server, root, closed):
    secret, seen, before = Secret(), SimpleQueue(), set(threading.enumerate())
    with blocking.open_client(server.url, user="web", password=secret) as client:
        watch = client.watch_callback(seen.put, "a", on_error=seen.put)
        [thread] = [one for one in {*threading.enumerate()} - before if "watch" in one.name]
        refuse_logins(server, root, secret)
        (watch if closed == "watch" else client).close()
        wait_until(lambda: not thread.is_alive(), SECONDS)
    assert seen.empty()


def test_a_denied_permission_closes_the_watch(server, root):
    seen = SimpleQueue()
    with blocking.open_client(server.url, user="web", password="first") as client:
        watch = client.watch_callback(seen.put, "a", on_error=seen.put)
        root.auth.revoke_role("web", "reader")
        assert seen.get(timeout=SECONDS) is watch.error
    assert isinstance(watch.error, errors.PermissionDenied)


def test_a_wrong_password_fails_the_call_that_starts_the_watch(server):
    client = blocking.open_client(server.url, user="web", password="wrong")
    with client, pytest.raises(errors.AuthFailed):
        client.watch_callback(print, "a")
