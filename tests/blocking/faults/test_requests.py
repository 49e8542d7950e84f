"""Each request of each recipe in turn loses its response, arrives late, or is interrupted."""

import time
from contextlib import suppress
from dataclasses import dataclass
from itertools import count

import pytest
import trio

from tests.client.interception import intercept
from tests.polling import assert_in_time
from trioetcd import blocking
from trioetcd.errors import EtcdError, MaybeApplied
from trioetcd.wire.errors import RequestTimeout

pytestmark = pytest.mark.realtime
TIMEOUT_SECONDS = 0.1  # after which a recipe is interrupted
CLEANUP_SECONDS = 8  # less than any recipe's default TTL


def lock(client, admin):
    with client.lock("lock", wait=0) as held:
        assert [kv.create_revision for kv in admin.get_prefix("lock/")] == [held.token]


def leadership(client, admin):
    with next(client.terms("chief", "me")) as term:
        assert admin.leader("chief").key == term.key


def queue(client, admin):
    admin.queue("jobs").put("job")
    with client.queue("jobs", max_attempts=1).take(wait=30) as job:
        assert (job.text, job.attempt) == ("job", 1)
    assert admin.queue("jobs").length() == admin.queue("jobs").dead_count() == 0


def schedule(client, admin):
    with next(client.schedule("job", 60, clock=lambda: 60)) as run:
        assert run.due == 60
    with next(admin.schedule("job", 60, clock=lambda: 120)) as run:
        assert (run.due, run.missed, run.previous_finished) == (120, 0, True)


def barrier(client, admin):
    admin.barrier("gate").hold()
    client.barrier("gate").release()
    with client.barrier("gate").held() as lease:
        assert admin.get("gate").lease_id == lease.id
    client.barrier("gate").wait()
    admin.barrier("gate").hold()  # which a late release must leave alone


def double_barrier(client, admin):
    with client.double_barrier("meeting", 1).inside(wait=0):
        assert admin.count_prefix("meeting/waiters/") == 1
    assert admin.count_prefix("meeting/") == 0


def stm(client, admin):
    def add(transaction):
        transaction.put("sum", int(transaction.text("sum", "0")) + 1)

    try:
        client.stm(add)
    except MaybeApplied:
        admin.stm(add)
        assert admin.text("sum") in ("1", "2")
    else:
        assert admin.text("sum") == "1"


def cache(client, admin):
    with client.cache("config/") as copy:
        copy.wait_revision(admin.put("config/size", 7).revision)
        assert copy.text("config/size") == "7"


@dataclass
class Config:
    size: int = 0


def settings(client, admin):
    with client.settings("config/", Config) as config:
        config.wait_revision(admin.put("config/size", 7).revision)
        assert config.current == Config(7)


def presence(client, admin):
    with client.presence("here", "first") as here:
        here.update("second")
        assert admin.text("here") == "second"


RECIPES = (
    lock,
    leadership,
    queue,
    schedule,
    barrier,
    double_barrier,
    stm,
    cache,
    settings,
    presence,
)


class Fault:
    """Strikes the request with this number."""

    def __init__(self, kind: str, number: int) -> None:
        self.has_struck = False
        self.delivers = False  # the late request is sent before the next one
        self._kind = kind
        self._countdown = count(number, -1)
        self._late = []

    async def call(self, connection, *request) -> bytes:
        while self.delivers and self._late:
            with suppress(EtcdError):
                await connection.call(*self._late.pop())
        if next(self._countdown) or self.delivers:
            return await connection.call(*request)
        self.has_struck = True
        if self._kind == "late-request":
            self._late.append(request)
            raise RequestTimeout
        response = await connection.call(*request)
        if self._kind == "lost-response":
            raise RequestTimeout
        await trio.sleep(1.5 * TIMEOUT_SECONDS)
        return response


@pytest.mark.parametrize("kind", ["lost-response", "late-request", "interruption"])
@pytest.mark.parametrize("recipe", RECIPES)
def test_a_recipe_survives_a_fault_of_any_request(server, admin, recipe, kind):
    for number in count():
        fault, prefix = Fault(kind, number), f"{recipe.__name__}-{kind}-{number}/"
        with blocking.open_client(server.address) as client:
            intercept(client._target, fault.call)
            is_cut = kind == "interruption"
            with (
                suppress(*[TimeoutError] * is_cut),
                blocking.timeout(TIMEOUT_SECONDS if is_cut else 60),
            ):
                recipe(client.namespace(prefix), admin.namespace(prefix))
            keys = wait_for_cleanup(admin.namespace(prefix))
            fault.delivers = True
            if kind == "late-request":
                check_no_harm(keys, client.namespace(prefix).get_prefix(""))
        if not fault.has_struck:
            break
    assert number > 0 or is_cut  # on a busy machine, the time can be up before the first request


def check_no_harm(before, after) -> None:
    """A late request may rewrite a value unchanged, or clean up a recipe's internal keys."""
    old, new = ({(kv.key, kv.value) for kv in keys} for keys in (before, after))
    assert new <= old
    assert [key for key, _ in old - new if not key.startswith(b"__")] == []


def wait_for_cleanup(admin):
    """Wait until no key has a lease, and return the other keys."""
    deadline = time.monotonic() + CLEANUP_SECONDS
    while True:
        keys = admin.get_prefix("").items
        if not any(kv.lease_id for kv in keys):
            return keys
        assert_in_time(time.monotonic() < deadline, keys)
        time.sleep(0.02)
