"""`ctl queue` and `ctl schedule`."""

import json

import pytest
import trio

from tests.cli.ctl.terminal import open_terminal, say
from tests.cli.tools.jobs.samples import HOSTILE, make_dead, run_job, waiting_worker
from trioetcd.cli.tools.jobs import inventory


async def as_json(terminal, *words):
    return json.loads(await say(terminal, *words, "-w", "json"))


async def test_queues_are_listed_with_their_items(terminal, client, autojump_clock):
    await trio.sleep(1)
    mails = client.namespace("shop/").queue("mails", max_attempts=1)
    await make_dead(mails, "nobody")
    for delay in (0, 0, 0, 60):
        await mails.put("x", delay=delay)
    async with mails.take():
        await trio.sleep(2)
        assert await say(terminal, "queue", "list", "--namespace=shop/") == (
            "QUEUE  WAITING  RUNNING  DELAYED  DEAD  OLDEST\n"
            "mails  2        1        1        1     2s\n"
        )
    outside = await terminal.run("queue", "list", "-w", "json")
    assert (outside.out, "--namespace" in outside.err) == ("[]\n", True)
    for name in "17", "1700000000123456789":
        await client.put(f"plain/{name}", "x")
    [plain] = await as_json(terminal, "queue", "list", "plain")
    assert (plain["waiting"], plain["oldest_age"], plain["other_keys"]) == (1, None, 1)
    assert await say(terminal, "queue", "list", "plain") == (
        "QUEUE  WAITING  RUNNING  DELAYED  DEAD  OLDEST   OTHER KEYS\n"
        "plain  1        0        0        0     unknown  1\n"
    )


async def test_put_adds_items_that_workers_take(terminal, client, autojump_clock):
    for words in ("mails", "a"), ("mails", ""), ("ranks", "9", "--priority=9"), ("ranks", "0"):
        assert await say(terminal, "queue", "put", "--namespace=shop/", *words) == "OK\n"
    await terminal.run("queue", "put", "shop/ranks", "--priority=1", stdin=b"\xff\n")
    mails, ranks = client.queue("shop/mails"), client.priority_queue("shop/ranks")
    assert [await mails.get(wait=0) for _ in range(2)] == [b"a", b""]
    assert [await ranks.get(wait=0) for _ in range(3)] == [b"0", b"\xff\n", b"9"]


@pytest.mark.parametrize("words", ["", "q", "q hello world", "q a --priority=65536"])
async def test_a_wrong_put_adds_nothing(terminal, client, words):
    assert (await terminal.run("queue", "put", *words.split())).status
    assert await client.count_prefix("") == 0


@pytest.mark.slow
async def test_dead_letters_are_paged_requeued_and_discarded(terminal, client, monkeypatch):
    # This module comes first: imported later, it would keep the patched value for other tests.
    monkeypatch.setattr("trioetcd.cli.tools.jobs.queue.PAGE_LETTERS", 2)
    monkeypatch.setattr(inventory, "PAGE_LETTERS", 2)
    jobs = client.priority_queue("jobs", max_attempts=1)
    await make_dead(jobs, b"\xff", "b", "c", "d", priority=5)
    first, *rest = await as_json(terminal, "queue", "dead", "jobs")
    assert (first["value_base64"], first["error"]) == ("/w==", "ValueError: no address")
    assert (
        f"--after {first['id']}" in (await terminal.run("queue", "dead", "jobs", "--limit=1")).err
    )
    assert await as_json(terminal, "queue", "dead", "jobs", "--after", first["id"]) == rest

    done = await terminal.run("queue", "discard", "jobs", "77", first["id"])
    assert done == (1, "1 discarded\n", 'Error: the queue "jobs" has no dead letter "77"\n')
    requeued = await as_json(terminal, "queue", "requeue", "jobs", "--all")
    assert requeued == {"requeued": [letter["id"] for letter in rest]}
    await jobs.put("a", priority=4)
    await jobs.put("e", priority=6)
    assert b"".join([await jobs.get(wait=0) for _ in range(5)]) == b"abcde"


@pytest.mark.slow
async def test_all_letters_are_requeued_in_batches_with_a_progress_bar():
    async with open_terminal(is_terminal=True) as terminal, terminal.client() as client:
        await make_dead(client.queue("jobs", max_attempts=1), *map(str, range(40)))
        done = await terminal.run("queue", "requeue", "jobs", "--all")
        items = await client.get_prefix("jobs/")
    assert "40 / 40" in done.out
    assert done.out.endswith("\n40 requeued\n")
    assert [int(kv.value) for kv in items] == list(range(40))
    assert len({kv.mod_revision for kv in items}) == 2


@pytest.mark.parametrize("words", [(), ("--all",), ("jobs",), ("jobs", "1", "--all")])
async def test_discard_needs_either_ids_or_all(terminal, words):
    done = await terminal.run("queue", "discard", *words)
    assert (done.status, "either the IDs" in done.err) == (128, True)


async def test_a_schedule_is_shown_and_steered(terminal, client, autojump_clock):
    await run_job(client, "report", "no table", every=3600)
    await trio.sleep(2)
    assert (await say(terminal, "schedule", "list")).splitlines() == [
        "report",
        "  times:        every 1h0m0s",
        "  next run:     1970-01-01T01:00:00Z",
        "  last success: none (overdue for 2s)",
        "  DUE                   STARTED               DURATION  OUTCOME  WORKER     ERROR",
        "  1970-01-01T00:00:00Z  1970-01-01T00:00:00Z  0s        failed   simulated  "
        "ValueError: no table",
    ]
    assert (await as_json(terminal, "schedule", "pause", "report"))["is_paused"]
    await say(terminal, "schedule", "run", "report")
    assert "paused (a requested run is waiting)" in await say(
        terminal, "schedule", "show", "report"
    )
    await run_job(client, "report", every=3600)
    assert await say(terminal, "schedule", "resume", "report") == 'Schedule "report" resumed\n'
    [report] = await as_json(terminal, "schedule", "list")
    assert [run["outcome"] for run in report["runs"]] == ["succeeded", "failed"]
    assert (report["next_run"], report["overdue"]) == (3600, 0)


@pytest.mark.parametrize("command", ["list", "show", "pause"])
async def test_an_unknown_schedule_is_an_error(terminal, command):
    done = await terminal.run("schedule", command, "typo")
    assert (done.status, 'no schedule named "typo"' in done.err) == (1, True)


@pytest.mark.slow
@pytest.mark.parametrize("layout", ["simple", "table", "json"])
async def test_names_values_and_errors_cannot_command_the_terminal(terminal, client, layout):
    await make_dead(client.queue(HOSTILE, max_attempts=1), HOSTILE, error=HOSTILE)
    await run_job(client, f"{HOSTILE}2", HOSTILE)
    for words in (
        ("queue", "list"),
        ("queue", "dead", HOSTILE),
        ("schedule", "list"),
        ("schedule", "show", f"{HOSTILE}2"),
        ("schedule", "pause", f"{HOSTILE}2"),
    ):
        text = await say(terminal, *words, "-w", layout)
        assert "1\\n" in text
        assert text.replace("\n", "").isprintable()


@pytest.mark.slow
async def test_a_role_sees_what_it_may_read(terminal, client):
    for name in ("ours", "theirs"):
        await run_job(client, f"{name}/report")
        await client.queue(f"{name}/jobs").put("x")
    for name in ("root", "app"):
        await client.auth.add_user(name, "secret")
        await client.auth.add_role(name)
        await client.auth.grant_role(name, name)
    await client.auth.grant("app", prefix="ours/", access="read")
    await client.auth.enable()
    app = "--user=app:secret"
    assert 'prefix "__directory/schedules/"' in (await terminal.run("schedule", "list", app)).err
    assert 'prefix "__"' in (await terminal.run("queue", "list", app)).err
    assert "succeeded" in await say(terminal, "schedule", "list", "ours/report", app)
    assert "ours/report" in await say(terminal, "job-metrics", "--schedule=ours/report", app)

    grant = "role", "grant-permission", "app", "read", "__", "--prefix"
    await say(terminal, *grant, "--user=root:secret")
    for kind, name in (("schedule", "ours/report"), ("queue", "ours/jobs")):
        assert [one["name"] for one in await as_json(terminal, kind, "list", app)] == [name]


async def test_the_letters_of_another_namespace_are_neither_listed_nor_requeued(terminal, client):
    queue = client.namespace("__acme/").queue("orders", max_attempts=1)
    await make_dead(queue, "item")
    async with waiting_worker(queue, client) as received:
        for command in (["queue", "list"], ["job-metrics"]):
            assert "orders" not in (await terminal.run(*command)).out
        refused = await terminal.run("queue", "requeue", "acme/__orders", "--all")
        assert refused.status == 1
        assert 'the queue "orders" in the namespace "__acme/"' in refused.err
        await say(terminal, "queue", "requeue", "--namespace=__acme/", "orders", "--all")
        assert await received.receive() == b"item"


@pytest.mark.parametrize("namespace", ["", "shop/", "shop:", "a__b/"])
@pytest.mark.parametrize("name", ["orders__high", "_orders"])
async def test_a_queue_with_two_underscores_needs_no_worker_to_be_requeued(
    terminal, client, namespace, name
):
    queue = client.namespace(namespace).queue(name, max_attempts=1)
    await make_dead(queue, "item")
    assert name in await say(terminal, "queue", "list", f"--namespace={namespace}")
    await say(terminal, "queue", "requeue", f"--namespace={namespace}", name, "--all")
    assert await queue.get() == b"item"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("namespace", "given", "listed"),
    [
        ("__acme/", "", "acme/__orders"),
        ("__acme:", "", "acme:__orders"),
        ("acme__prod/", "acme", "prod/__orders"),
        ("acme_", "acme", "_orders"),
    ],
)
async def test_without_workers_a_guessed_name_is_not_requeued(
    terminal, client, namespace, given, listed
):
    queue = client.namespace(namespace).queue("orders", max_attempts=1)
    await make_dead(queue, "item")
    assert listed in await say(terminal, "queue", "list", f"--namespace={given}")
    refused = await terminal.run("queue", "requeue", f"--namespace={given}", listed, "--all")
    assert (refused.status, await queue.dead_count()) == (1, 1)
    assert f'the queue "orders" in the namespace "{namespace}"' in refused.err
    await say(terminal, "queue", "requeue", f"--namespace={namespace}", "orders", "--all")
    assert await queue.get(wait=0) == b"item"


@pytest.mark.slow
async def test_a_worker_vouches_for_an_unlikely_name_and_discard_needs_none(terminal, client):
    queue = client.queue("acme/__orders", max_attempts=1)
    await make_dead(queue, "discarded")
    await say(terminal, "queue", "discard", "acme/__orders", "--all")
    await make_dead(queue, "item")
    async with waiting_worker(queue, client) as received:
        await say(terminal, "queue", "requeue", "acme/__orders", "--all")
        assert await received.receive() == b"item"
