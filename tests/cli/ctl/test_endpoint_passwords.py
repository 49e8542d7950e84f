"""A password that was typed inside an endpoint is used, and never printed."""

import json

import pytest
import trio

from tests.cli.ctl.terminal import Terminal, open_terminal
from trioetcd.wire.net.memory_network import MemoryNetwork

TYPED = "http://root:secret@127.0.0.1:2379"
SHOWN = "http://root:xxxxx@127.0.0.1:2379"


@pytest.fixture
async def terminal():
    """At a member that lets only root in."""
    async with open_terminal() as terminal:
        async with terminal.client() as client:
            await client.put("a", "so that a successful get prints something")
            await client.auth.add_user("root", "secret")
            await client.auth.add_role("root")
            await client.auth.grant_role("root", "root")
            await client.auth.enable()
        yield terminal


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        *("endpoint status", "endpoint health", "endpoint hashkv", "defrag"),
        *("endpoint status -w fields", "endpoint status -w table", "endpoint health -w table"),
    ],
)
async def test_the_endpoint_is_printed_without_it(terminal, line):
    done = await terminal.run("--endpoints", TYPED, *line.split())
    assert done.status == 0, done
    assert SHOWN in done.out
    assert "secret" not in done.out + done.err


@pytest.mark.parametrize(
    ("typed", "shown"),
    [(TYPED, SHOWN), *((url, url) for url in ("http://127.0.0.1:2379", "127.0.0.1:2379"))],
)
async def test_json_has_the_endpoint_otherwise_as_it_was_typed(terminal, typed, shown):
    done = await terminal.run(
        "--endpoints", typed, "--user=root:secret", "endpoint", "status", "-w", "json"
    )
    assert [one["Endpoint"] for one in json.loads(done.out)] == [shown]


@pytest.mark.slow
@pytest.mark.parametrize(
    "line",
    [
        *(
            "doctor",
            "top --once",
            "actors",
            "migrate check",
            "get a",
            "member list",
            "--debug get a",
        ),
        *("get a --at 5m-ago", "snapshot save /nowhere/file", "make-mirror TYPED", "move-leader 1"),
        *("reclaim", "undo a --to 5m-ago"),
    ],
)
@pytest.mark.parametrize("is_served", [True, False])
async def test_no_command_prints_it(terminal, line, is_served, autojump_clock):
    """Neither in an answer, nor where it says why there is none, nor in what it suggests."""
    place = terminal if is_served else Terminal(MemoryNetwork())
    words = line.replace("TYPED", TYPED.replace("2379", "1")).split()
    for flags, environ in (
        (["--endpoints", f"{TYPED},{TYPED.replace('2379', '2')}"], {}),
        ([], {"ETCDCTL_ENDPOINTS": TYPED, "ETCDCTL_ENDPOINT": TYPED}),
    ):
        with trio.move_on_after(60):  # a mirror never ends
            await place.run(*flags, *words, **environ)
        printed = place.out.getvalue() + place.err.getvalue()
        assert printed
        assert b"secret" not in printed
