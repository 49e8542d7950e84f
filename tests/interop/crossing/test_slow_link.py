"""Over a slow link, scripts get no progress and keep their timeouts, as with the last release."""

from contextlib import suppress
from functools import partial

import pytest
import trio

from tests.cli.ctl.terminal import Printed, Terminal, say
from tests.interop.crossing.script import open_script
from tests.interop.processes import running
from trioetcd import open_client

BYTES_PER_SECOND = 100_000
VALUES, VALUE = 16, "x" * 50_000  # together they take eight seconds
# A command, its ETCDCTL_COMMAND_TIMEOUT, its exit status, and its lines on standard error.
CASES = [
    ("snapshot save saved.db", "", 0, 0),
    ("import -", "2m", 0, 0),
    (f"undo keys/ --to {2 * VALUES} --yes", "2m", 0, 1),
    ("get keys/ --prefix", "2m", 0, 0),
    ("get keys/ --prefix", "5s", 1, 1),
    (f"history hot --limit {VALUES} --command-timeout=3s", "", 1, 1),
]


async def relay(port: int, client: trio.SocketStream) -> None:
    async def copy(source: trio.SocketStream, target: trio.SocketStream) -> None:
        with suppress(trio.BrokenResourceError):
            while data := await source.receive_some(BYTES_PER_SECOND // 10):
                await trio.sleep(len(data) / BYTES_PER_SECOND)
                await target.send_all(data)
        nursery.cancel_scope.cancel()

    async with (
        await trio.open_tcp_stream("127.0.0.1", port) as server,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(copy, client, server)
        nursery.start_soon(copy, server, client)


@pytest.mark.parametrize(("line", "limit", "status", "error_lines"), CASES)
async def test_a_script_on_a_slow_link(line, limit, status, error_lines, releases, tmp_path):
    results: dict[str, Printed] = {}

    async def run(name: str) -> None:
        with (
            running("trioetcd", tmp_path / f"{name}-server") as server,
            open_script(releases[name], tmp_path / name, ETCDCTL_COMMAND_TIMEOUT=limit) as script,
        ):
            exported = await fill(server.client_url, is_deleted=line.startswith(("import", "undo")))
            async with trio.open_nursery() as nursery:
                serve = partial(
                    trio.serve_tcp, partial(relay, server.client_port), 0, host="127.0.0.1"
                )
                (listener,) = await nursery.start(serve)
                words = [f"--endpoints=127.0.0.1:{listener.socket.getsockname()[1]}", *line.split()]
                results[name] = await trio.to_thread.run_sync(script.run, words, exported)
                nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        for name in releases:
            nursery.start_soon(run, name)
    found = {name: (done.status, done.err.count("\n")) for name, done in results.items()}
    assert found == dict.fromkeys(results, (status, error_lines))
    assert len({done.out for done in results.values()}) == 1


async def fill(url: str, *, is_deleted: bool) -> str:
    """Write the keys, and return their export."""
    async with open_client(url) as client:
        for number in range(VALUES):
            await client.put(f"keys/{number}", VALUE)
            await client.put("hot", VALUE)
        exported = await say(Terminal(None), "export", "keys/", "--endpoints", url)
        if is_deleted:
            await client.delete_prefix("keys/")
    return exported
