"""actors: shows the tree of a member's running actors."""

import json

import trio

from trioetcd.cli.console import until_quit
from trioetcd.cli.ctl.command import Command, Invocation
from trioetcd.cli.ctl.member_http import Page, fetch_page
from trioetcd.cli.ctl.output.answer import Answer, own_answer
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.formatting import printable
from trioetcd.cli.pflag import Flag

WATCH_SECONDS = 1.0


async def actors(invocation: Invocation) -> None:
    invocation.no_arguments("actors takes no arguments")
    if not invocation.parsed.is_on("watch"):
        await _refresh(invocation)
        return
    invocation.session.check_access()  # may ask for a password, which needs the terminal as it is
    async with until_quit(invocation.session.console):
        await _refresh(invocation)


async def _refresh(invocation: Invocation) -> None:
    console = invocation.session.console
    endpoints, is_watching = invocation.session.endpoints, invocation.parsed.is_on("watch")
    while True:
        found = {endpoint: await _tree(invocation, endpoint) for endpoint in endpoints}
        trees = {at: tree for at, tree in found.items() if isinstance(tree, Page)}
        text = printable(_text(trees, is_one=len(endpoints) == 1))
        if is_watching and invocation.session.style.format == "simple":
            console.redraw(text)
        else:
            invocation.session.show(_answer(trees, text))
        for tree in found.values():
            if isinstance(tree, CommandFailed):
                console.complain(f"Error: {tree.text}")
        if not is_watching:
            break
        await trio.sleep(WATCH_SECONDS)
    if any(isinstance(tree, CommandFailed) for tree in found.values()):
        raise CommandFailed("")


def _text(trees: dict[str, Page], *, is_one: bool) -> str:
    """The trees as text; with several members, each has its endpoint as title."""
    return "\n".join(tree.text if is_one else f"{at}\n\n{tree.text}" for at, tree in trees.items())


def _answer(trees: dict[str, Page], text: str) -> Answer:
    """The trees by endpoint, in the JSON form of `endpoint status`."""
    return own_answer(
        text,
        lambda: [{"Endpoint": at, "Actors": json.loads(tree.body)} for at, tree in trees.items()],
    )


async def _tree(invocation: Invocation, endpoint: str) -> Page | CommandFailed:
    """The tree of one member, or the error; other members are shown in any case."""
    as_json = invocation.session.style.format == "json"
    accept = "application/json" if as_json else "text/plain"
    try:
        found = await fetch_page(invocation.session, endpoint, "/debug/actors", accept)
    except CommandFailed as failure:
        return failure
    if found.status == 404:
        return CommandFailed(f"{endpoint} has no actors to show: it is not trioetcd")
    if found.status != 200:
        return CommandFailed(f"{endpoint}/debug/actors: HTTP {found.status}")
    return found


COMMANDS = [
    Command(
        ("actors",),
        "Shows the live tree of a member's actors",
        actors,
        flags={"watch": Flag(False, "refresh every second, until q is pressed")},
    )
]
