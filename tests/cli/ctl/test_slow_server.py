"""On a slow server, a script gets no further output, and its own timeout applies."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from tests.cli.ctl.terminal import Terminal, open_terminal, say
from trioetcd.cli.ctl.session import TIMED_OUT
from trioetcd.client import put
from trioetcd.client.maintenance import Maintenance
from trioetcd.wire.grpc.health_probe import is_probe
from trioetcd.wire.grpc.server.service import UnaryCall

pytestmark = pytest.mark.slow
# The timeout applies to each call of these commands,
IN_STEPS = [
    "diff a 1 now",
    "undo a --to 1 --yes",
    "undo a --to 1 --dry-run",
    "export a",
    "import file --force --prune",
    "import file --force --prune --dry-run",
    "locks",
]
# and to the whole work of these.
UNLIMITED = ["snapshot save saved", "compaction 2 --physical"]
HISTORIES = ["history a", "history a --limit 3"]
# The optional check for a hidden deletion gives up after the dial timeout.
UNCHECKED = ["history a", "history a --command-timeout=5m"]
IN_ONE_CALL = ["get a --prefix", "del a --prefix", "compaction 2", "defrag", "endpoint hashkv"]


@asynccontextmanager
async def slow_server(seconds: float, folder: Path, *prompt: str) -> AsyncIterator[Terminal]:
    """A terminal at a store with some history.  Each response and each snapshot takes `seconds`.

    The exceptions are the methods whose paths end with one of `prompt`.
    """

    def delayed(reply):
        async def later(call, message):
            await trio.sleep(seconds)
            reply(call, message)

        def hold(call, message):
            path = call.method.path
            # The server lists the leases again and again until their call has its response.
            is_prompt = path.endswith(("/LeaseLeases", *prompt))
            if is_prompt or is_probe(path, call.payload, call.context.metadata):
                reply(call, message)
            else:
                trio.lowlevel.spawn_system_task(later, call, message)

        return hold

    async def save_snapshot(*arguments, save=Maintenance.save_snapshot, **how):
        await trio.sleep(seconds)
        clock = trio.lowlevel.current_clock()
        clock.autojump_threshold = 60  # a thread writes the file
        try:
            return await save(*arguments, **how)
        finally:
            clock.autojump_threshold = 0

    async with open_terminal() as terminal:
        async with terminal.client() as client:
            await client.put("a", "first")
            (folder / "file").write_text(await say(terminal, "export", "a"))
            for batch in range(10):
                await client.txn(then=[put(f"a{batch}/{number}", "") for number in range(60)])
                await client.put("a", batch)
                await client.grant_lease(6000)
        with pytest.MonkeyPatch.context() as patch:
            patch.chdir(folder)
            patch.setattr(Maintenance, "save_snapshot", save_snapshot)
            for name in ("reply", "reply_in_pieces"):
                patch.setattr(UnaryCall, name, delayed(getattr(UnaryCall, name)))
            yield terminal


@pytest.mark.parametrize(
    ("line", "seconds"),
    [
        *((line, 4) for line in IN_STEPS + HISTORIES),
        *((line, 20) for line in UNLIMITED),
        *((f"{line} --command-timeout=5m", 20) for line in IN_ONE_CALL + HISTORIES),
        ("history a --command-timeout=5m --dial-timeout=5m", 20),
    ],
)
async def test_work_within_its_limit_logs_no_progress(line, seconds, tmp_path, autojump_clock):
    async with slow_server(0, tmp_path) as terminal:
        fast = await terminal.run(*line.split())
    prompt = ("/Status", "/Range") if line.startswith("snapshot") else ()  # its check has a limit
    async with slow_server(seconds, tmp_path, *prompt) as terminal:
        slow = await terminal.run(*line.split())
    hint = "could not check whether a compaction has hidden a deletion\n" * (line in UNCHECKED)
    assert (slow.status, slow.err) == (0, fast.err + hint)


@pytest.mark.parametrize(
    ("line", "seconds"),
    [
        *((line, 20) for line in IN_STEPS + UNLIMITED + IN_ONE_CALL),
        *((line, 2) for line in HISTORIES),
    ],
)
async def test_a_timeout_applies_from_each_source(line, seconds, tmp_path, autojump_clock):
    """Its value equals the default."""
    (tmp_path / "trioetcd").mkdir()
    (tmp_path / "trioetcd/profiles.yaml").write_text("own: {command-timeout: 5s}")
    for flags, environ in (
        (["--command-timeout=5s"], {}),
        ([], {"ETCDCTL_COMMAND_TIMEOUT": "5s"}),
        (["--profile=own"], {"XDG_CONFIG_HOME": str(tmp_path)}),
    ):
        async with slow_server(seconds, tmp_path) as terminal:
            began = trio.current_time()
            done = await terminal.run(*line.split(), *flags, **environ)
            assert trio.current_time() - began == pytest.approx(5, abs=0.2), (flags, environ)
        assert done.status != 0
        assert TIMED_OUT in done.err
