"""Long work shows progress instead of running into the default timeout."""

import pytest
import trio

from tests.cli.ctl.delays import delay
from tests.cli.ctl.terminal import Terminal, TerminalOutput, open_terminal
from trioetcd import Client
from trioetcd.cli.ctl.long_work import MAX_SECONDS
from trioetcd.cli.ctl.session import TIMED_OUT
from trioetcd.client import Queue
from trioetcd.wire.errors import RequestTimeout
from trioetcd.wire.net.memory_network import MemoryNetwork

pytestmark = pytest.mark.slow
LONG = {
    "get a --prefix": "Range",
    "del a --prefix": "DeleteRange",
    "txn": "Txn",
    "compaction 2": "Compact",
    "lease revoke 1": "LeaseRevoke",
    "defrag": "Defragment",
    "endpoint hashkv": "HashKV",
    "quota set a --keys 5": "Set",
}


@pytest.mark.parametrize("line", LONG)
async def test_only_a_limit_that_the_user_has_set_ends_it(line, monkeypatch, autojump_clock):
    async with open_terminal() as terminal, terminal.client() as client:
        await client.put("a", "1")
        await client.grant_lease(600, 1)
        await client.put("a", "2")
        await client.grant_lease(600, 2)
        delay(monkeypatch, LONG[line], 20)
        limited = await terminal.run(*line.split(), "--command-timeout=5s", stdin=b"\n\n\n")
        again = line.replace("2", "3").replace("1", "2")  # the first call has had its effect
        done = await terminal.run(*again.split(), stdin=b"\n\n\n")
    assert TIMED_OUT in limited.err
    assert done.status == 0, done
    assert done.err.splitlines()[0].endswith(": 6 s")


@pytest.mark.parametrize("line", LONG)
async def test_a_dead_cluster_is_reported_as_soon_as_ever(line, autojump_clock):
    began = trio.current_time()
    done = await Terminal(MemoryNetwork()).run(*line.split(), stdin=b"\n\n\n")
    assert TIMED_OUT in done.err.splitlines()[0]
    assert trio.current_time() - began < 6
    assert "applied" not in done.err


@pytest.mark.parametrize("line", ["del a --prefix", "txn", "lease revoke 1"])
@pytest.mark.parametrize("flags", [(), ("--command-timeout=3s",)])
async def test_a_write_that_times_out_may_have_been_applied(
    line, flags, monkeypatch, autojump_clock
):
    async with open_terminal() as terminal, terminal.client() as client:
        await client.grant_lease(600, 1)
        delay(monkeypatch, LONG[line], 7, error=RequestTimeout())
        done = await terminal.run(*line.split(), *flags, stdin=b"\ndel a --prefix\n\n\n")
    assert done.status == 1
    cause = TIMED_OUT if flags else RequestTimeout.text
    assert f"{cause}; the change may have been applied" in done.err


@pytest.mark.parametrize(
    ("line", "method", "has_leader"),
    [("get a", "Range", True), ("del a --prefix", "DeleteRange", False)],
)
async def test_the_default_holds_for_one_key_and_without_a_leader(
    line, method, has_leader, monkeypatch, autojump_clock
):
    async with open_terminal() as terminal:
        delay(monkeypatch, method, MAX_SECONDS / 2, has_leader=has_leader)
        assert (await terminal.run(*line.split())).err == f"Error: {TIMED_OUT}\n"


async def test_the_default_holds_if_small_reads_hang_too(monkeypatch, autojump_clock):
    async def hang(*_, **__):
        await trio.sleep_forever()

    async with open_terminal() as terminal:
        delay(monkeypatch, "Range", MAX_SECONDS / 2)
        monkeypatch.setattr(Client, "range", hang)
        assert (await terminal.run("get", "a", "--prefix")).err == f"Error: {TIMED_OUT}\n"


async def test_a_long_queue_is_counted(monkeypatch, autojump_clock):
    async def status(queue):
        await trio.sleep(20)
        return await real(queue)

    real = Queue.status
    monkeypatch.setattr(Queue, "status", status)
    async with open_terminal() as terminal:
        done = await terminal.run("queue", "list", "mails")
    assert (done.status, done.err.splitlines()[0]) == (0, 'counting the items of "mails": 6 s')


@pytest.mark.parametrize("flags", [(), ("--since=1",)])
@pytest.mark.parametrize("is_terminal", [False, True])
async def test_export_shows_progress_only_on_a_terminal(
    flags, is_terminal, monkeypatch, autojump_clock
):
    async with open_terminal() as terminal, terminal.client() as client:
        for name in "abcd":
            await client.put(name, "1", lease_id=(await client.grant_lease(600))[0])
        if is_terminal:
            terminal.err = TerminalOutput()
        delay(monkeypatch, "LeaseTimeToLive", 3)
        done = await terminal.run("export", *flags)
    progress, result, rest = done.err.partition("4 keys at revision 5; next: --since 5\n")
    assert (bool(progress), bool(result), rest) == (is_terminal, True, "")
