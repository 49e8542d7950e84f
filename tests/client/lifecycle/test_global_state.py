"""The program's global state differs only by what the manual lists.

If you have to add something here, add it to "What changes in your process" too.
"""

import json

import pytest

from tests.client.lifecycle.process import CLIENTS, PROGRAMS, output_of

pytestmark = pytest.mark.realtime

IMPORTED = {"exit handlers", "fork handlers"}
CLOSED = {"thread Trio thread"}
OPEN = {
    "trio": {"signal SIGINT", "signal SIGTERM"},
    "asyncio": {"signal SIGTERM", "context variable bodies", "thread trioetcd"},
    "blocking": {"context variable entered", "thread trioetcd"},
}


@pytest.mark.parametrize("is_embedded", [False, True])
@pytest.mark.parametrize("client", CLIENTS)
def test_the_process_stays_as_it_was(server, client, is_embedded):
    url = "" if is_embedded else server.url.replace("127.0.0.1", "localhost")
    changes = json.loads(output_of(PROGRAMS / "global_state.py", client, url))
    assert "fork handlers" in changes["imported"]  # so the program sees changes
    assert set(changes["imported"]) <= IMPORTED
    assert set(changes["open"]) <= CLOSED | OPEN[client]
    assert set(changes["closed"]) <= CLOSED
