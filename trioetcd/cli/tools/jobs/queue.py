"""queue: lists queues, adds items, and shows, requeues or discards their dead letters."""

import sys
from dataclasses import asdict
from functools import partial

from trioetcd.cli.console import ProgressBar
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.commands.keys import encoded, read_value
from trioetcd.cli.ctl.output.answer import own_answer
from trioetcd.cli.errors import CommandFailed, Misused
from trioetcd.cli.formatting import Table, one_line
from trioetcd.cli.pflag import Flag
from trioetcd.cli.tools.export.export_format import text_or_base64
from trioetcd.cli.tools.jobs.inventory import NAMESPACE, PAGE_LETTERS, inventory_of
from trioetcd.client import DeadLetter, QueueStatus
from trioetcd.client.recipes.queue.protocol.keys import LOWEST
from trioetcd.client.recipes.queue.queues import PriorityQueue, Queue
from trioetcd.wire.go import go_quote, show_duration

SHOWN_VALUE_BYTES = 200  # JSON has the whole value


async def list_queues(invocation: Invocation) -> None:
    inventory = await inventory_of(invocation)
    named = [await inventory.queue_status(encoded(name)) for name in invocation.arguments]
    queues = named or list((await inventory.queues()).values())
    columns = ["queue", "waiting", "running", "delayed", "dead", "oldest"]
    columns += ["other keys"] if any(queue.other_keys for queue in queues) else []
    table = Table(columns, [_queue_cells(queue)[: len(columns)] for queue in queues])
    invocation.session.show(own_answer(table.plain(), lambda: list(map(asdict, queues)), table))
    if not queues:
        invocation.session.console.complain(
            "No queue is in use here. If you expect one, give its name or its --namespace."
        )


def _queue_cells(queue: QueueStatus) -> list[str]:
    counts = queue.waiting, queue.running, queue.delayed, queue.dead
    if queue.oldest_age is None:
        age = "unknown" if queue.waiting else "-"
    else:
        age = show_duration(round(queue.oldest_age))
    return [one_line(queue.name), *map(str, counts), age, str(queue.other_keys)]


async def put_item(invocation: Invocation) -> None:
    session, parsed, arguments = invocation.session, invocation.parsed, invocation.arguments
    need = "queue put needs the queue's name and one value, as an argument or on standard input"
    if not 1 <= len(arguments) <= 2:
        raise Misused(need)
    if not 0 <= (priority := parsed.number("priority")) <= LOWEST:
        raise Misused(f"--priority must be a number from 0 to {LOWEST}")
    name, *values = map(encoded, arguments)
    value = values[0] if values else read_value(session.console, "queue put NAME VALUE")
    if not values and not value:
        raise Misused(need)
    inventory = await inventory_of(invocation)
    await inventory.put(name, value, priority if priority or "priority" in parsed.given else None)
    session.show(own_answer("OK\n", lambda: {"added": 1}, Table(["added"], [["1"]])))


async def show_dead(invocation: Invocation) -> None:
    name = encoded(invocation.only_argument("queue dead needs 1 argument, the queue's name"))
    limit = invocation.parsed.number("limit") or sys.maxsize
    inventory = await inventory_of(invocation)
    stored = inventory.dead_letters(name, limit + 1, invocation.parsed.text("after"))
    found = [letter async for letter in stored]
    letters = found[:limit]
    table = Table(("id", "attempts", "error", "value"), [_letter_cells(one) for one in letters])
    answer = own_answer(table.plain(), lambda: list(map(_letter_json, letters)), table)
    invocation.session.show(answer)
    if len(found) > limit:
        last = one_line(letters[-1].id)
        invocation.session.console.complain(f"There are more. Continue with --after {last}")


def _letter_cells(letter: DeadLetter) -> list[str]:
    value = one_line(letter.value[:SHOWN_VALUE_BYTES])
    if len(letter.value) > SHOWN_VALUE_BYTES:
        value += f"… ({len(letter.value)} bytes)"
    return [one_line(letter.id), str(letter.attempts), one_line(letter.error), value]


def _letter_json(letter: DeadLetter) -> dict[str, object]:
    fields = asdict(letter)
    value = text_or_base64("value", fields.pop("value"))
    return fields | value


async def remove_dead(invocation: Invocation, *, requeues: bool) -> None:
    """Requeue or discard letters.  It prints how many it has done, also if it then fails."""
    session, arguments = invocation.session, invocation.arguments
    if not arguments or invocation.parsed.is_on("all") == (len(arguments) > 1):
        raise Misused("give the queue's name, and then either the IDs of dead letters or --all")
    name, ids = encoded(arguments[0]), list(dict.fromkeys(arguments[1:]))
    inventory = await inventory_of(invocation)
    if others := await inventory.other_owners(name):
        raise CommandFailed(
            f"these dead letters belong to {' or '.join(map(str, others))}, which has workers; "
            "give that name and --namespace"
        )
    if requeues and (other := await inventory.likelier_owner(name)):
        raise CommandFailed(
            f"these dead letters probably belong to {other}; give that name and --namespace. "
            f"If {go_quote(name)} is the right name, start one of its workers first"
        )
    queue: Queue | PriorityQueue = await inventory.queue(name)
    if not ids:  # all are read first, since a requeued item may soon be dead again
        stored = inventory.dead_letters(name, sys.maxsize)
        ids = [letter.id async for letter in stored]
    is_all, verb = invocation.parsed.is_on("all"), "requeued" if requeues else "discarded"
    console, step = session.console, PAGE_LETTERS if requeues and is_all else 1
    done: list[str] = []
    try:
        with ProgressBar(
            console, len(ids) if is_all else 0, on_stderr=not console.is_terminal
        ) as bar:
            for start in range(0, len(ids), step):
                batch = ids[start : start + step]
                with session.limit():
                    if requeues:
                        await queue._requeue_many(batch, done)
                    elif await queue.discard(*batch):
                        done += batch
                if is_all:
                    bar.reach(start + len(batch), len(ids))
    finally:
        table = Table([verb], [[one_line(letter_id)] for letter_id in done])
        session.show(own_answer(f"{len(done)} {verb}\n", lambda: {verb: done}, table))
    if not is_all and (missing := [letter_id for letter_id in ids if letter_id not in done]):
        shown = ", ".join(map(go_quote, missing))
        raise CommandFailed(f"the queue {go_quote(name)} has no dead letter {shown}")


_ALL = {"all": Flag(False, "take all dead letters of the queue")}
COMMANDS = [
    Command(("queue",), "Shows the queues of the Python library, and their dead letters"),
    Command(
        ("queue", "dead"),
        "Shows the dead letters of a queue, oldest first",
        show_dead,
        "<name>",
        flags={
            **NAMESPACE,
            "limit": Flag(100, "maximum number of letters (0: no limit)"),
            "after": Flag("", "begin after the letter with this ID"),
        },
    ),
    Command(
        ("queue", "discard"),
        "Deletes dead letters",
        partial(remove_dead, requeues=False),
        "<name> [id ...]",
        flags=NAMESPACE | _ALL,
    ),
    Command(
        ("queue", "list"),
        "Lists queues with their numbers of items, and the age of the oldest waiting item",
        list_queues,
        "[name ...]",
        flags=NAMESPACE,
    ),
    Command(
        ("queue", "put"),
        "Adds an item to a queue",
        put_item,
        "<name> <value> (<value> can also be given from stdin)",
        flags={
            **NAMESPACE,
            "priority": Flag(0, "for a priority queue: from 0, which is delivered first, to 65535"),
        },
        since=(0, 12),
    ),
    Command(
        ("queue", "requeue"),
        "Moves dead letters back into their queue",
        partial(remove_dead, requeues=True),
        "<name> [id ...]",
        flags=NAMESPACE | _ALL,
    ),
]
