"""Each command and view works on a used store with the default timeout, within its budget.

A case is a whole server, since starting one on this store takes long.  Run pytest with `-s` to see
what each command has cost.
"""

import json
import re
import shlex
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path

import pytest
import trio

from tests.cli.ctl.terminal import Terminal
from tests.cli.ctl.users import ROOT
from tests.cli.tools.jobs.samples import make_dead, run_job
from tests.cli.tools.ui.pages import Asked, Browser, open_pages
from tests.cli.used_store import cases
from tests.cli.used_store.cases import Case
from tests.cli.used_store.contents import REVISIONS, used_snapshot
from tests.cli.used_store.meter import Cost, Meter
from tests.interop.etcd_programs import EXTRA, program
from tests.interop.processes import GO, running
from tests.polling import assert_in_time, until
from trioetcd import Client, open_client
from trioetcd.cli.ctl.command import all_commands
from trioetcd.cli.ctl.replay import COUNTS_PER_CALL
from trioetcd.cli.ctl.watchdog import BALANCER_TRIES, LOOK_SECONDS
from trioetcd.cli.tools.export.export_format import FileHeader, Item, tail
from trioetcd.cli.tools.ui.server import CHANGES, READS, STREAMS
from trioetcd.cli.util.command import CATALOG as UTIL
from trioetcd.wire.net.network import RealNetwork
from trioetcd.wire.support.tasks import background_tasks

TRIOETCD = (sys.executable, "-m", "trioetcd")
PEER_URL = "http://localhost:2380"  # the default of a restore; it is only advertised
# etcd gives up on a write after 5 s and two election timeouts, which a large deletion can take.
PATIENT = ("--election-timeout=10000",)
FIRST_OUTPUT_SECONDS = 120.0  # of a command that does not end
WAITING_PER_SECOND = Cost(500, 4)  # for the probes of a command that waits for long work
# The watchdog's look at a member's metrics during long work.  It cannot recognize the member that
# has a watch, so it then asks as often as it would behind a load balancer.
LOOK = Cost(150_000 * BALANCER_TRIES, 6 + 2 * BALANCER_TRIES)
# Old releases of etcd are searched for the last change, with one count for each revision.
SEARCH = Cost(16 * REVISIONS, REVISIONS // COUNTS_PER_CALL + 1)
type Outcome = tuple[bool, str]  # whether it has succeeded, and its output


def test_the_sweep_has_every_command_and_view():
    for commands, lines in (
        (all_commands(), [*(one.line for one in cases.READING + cases.WRITING), *cases.ELSEWHERE]),
        (UTIL.all_commands(), [*cases.OFFLINE, *cases.OFFLINE_OF_TRIOETCD, *cases.OTHER_FILES]),
    ):
        names = [" ".join(command.path) for command in commands if command.run]
        assert [a for a in names if not any(f"{b} ".startswith(f"{a} ") for b in lines)] == []
    views = {re.split(r"[? ]", case.line)[0] for case in cases.MONITORED_VIEWS + cases.VIEWS}
    assert views == {*READS, *STREAMS, *CHANGES}


@pytest.fixture(scope="module")
def snapshot(tmp_path_factory) -> Path:
    return used_snapshot(tmp_path_factory.mktemp("used"))


@pytest.mark.realtime
@pytest.mark.timeout(1800)
@pytest.mark.parametrize("kind", ["trioetcd", "etcd-3.5.1", *(f"etcd-{one}" for one in EXTRA)])
def test_commands_and_views_stay_within_their_budgets(kind, snapshot, tmp_path):
    data, release = tmp_path / "data", kind.removeprefix("etcd-")
    util, flags = [*TRIOETCD, "util"], [f"--data-dir={data}"]
    if kind in GO:
        util = [program(release if release in EXTRA else GO[kind], "etcdutl")]
    else:
        flags.append("--bump-revision=0")  # the commands read the history
    subprocess.run([*util, "snapshot", "restore", snapshot, *flags], check=True)
    _write_export(tmp_path / "users.jsonl", b"users/")
    _write_export(tmp_path / "app.jsonl", b"app/imported/")
    with (
        running(kind, tmp_path, PATIENT if kind in GO else (), peer_url=PEER_URL) as server,
        running(kind, tmp_path / "mirror") as mirror,
    ):
        words = {"FOLDER": str(tmp_path), "DATA": str(data), "MIRROR": mirror.client_url}
        sweep = Sweep(server.client_url, words, kind)
        trio.run(sweep.run_online)
        server.stop()
    for line in cases.OFFLINE + ([] if kind in GO else cases.OFFLINE_OF_TRIOETCD):
        sweep.run_offline(line)
    assert not sweep.faults, "\n".join(sweep.faults + sweep.timeouts)
    assert_in_time(not sweep.timeouts, "\n".join(sweep.timeouts))


def _write_export(path: Path, prefix: bytes) -> None:
    path.write_text(
        FileHeader(prefix, 5).line() + Item(prefix + b"000000", b"1", 5).line() + tail(1)
    )


class Sweep:
    """Runs all cases on one server, and collects their faults."""

    def __init__(self, url: str, words: dict[str, str], kind: str) -> None:
        self.faults: list[str] = []
        self.timeouts: list[str] = []  # which a busy machine can cause
        self._url = url
        self._words = words
        self._is_etcd = kind in GO
        self._is_searched = kind == "etcd-3.5.1"
        self._meter = Meter(RealNetwork(), url)

    async def run_online(self) -> None:
        async with open_client(self._url, user="root", password="secret") as client:
            await make_dead(client.queue("mails", max_attempts=1), "a", "b", "c")
            await run_job(client, "report")
            for case in cases.READING:
                await self._check(case, partial(self._command, case))
            for views, is_monitored in ((cases.MONITORED_VIEWS, True), (cases.VIEWS, False)):
                pages = open_pages(flags=[ROOT], network=self._meter, is_monitored=is_monitored)
                async with pages as browser:
                    for case in views:
                        await self._note_state(client)
                        await self._check(case, partial(self._view, browser, case))
        for case in cases.WRITING:
            await self._check(case, partial(self._command, case))

    def run_offline(self, line: str) -> None:
        began = time.monotonic()
        done = subprocess.run(
            [*TRIOETCD, "util", *shlex.split(self._filled(line))], capture_output=True
        )
        print(f"{time.monotonic() - began:5.1f} s  util {line}")
        if done.returncode:
            self.faults.append(f"util {line}: {done.stderr[-500:]!r}")

    async def _note_state(self, client: Client) -> None:
        self._words["LATEST"] = str((await client.range("app/page", "")).revision)
        self._words["FIRST_LETTER"] = (await client.queue("mails").dead_letters())[0].id

    def _filled(self, line: str) -> str:
        return re.sub("|".join(self._words), lambda found: self._words[found[0]], line)

    async def _check(self, case: Case, run: Callable[[], Awaitable[Outcome]]) -> None:
        await self._meter.read()
        began = time.monotonic()
        has_succeeded, output = await run()
        seconds, cost = time.monotonic() - began, await self._meter.read()
        print(f"{seconds:5.1f} s {cost.bytes:>11,} bytes {cost.calls:>5} calls  {case.line}")
        if self._is_etcd and case.refusal_by_etcd:
            is_right = bool(re.search(case.refusal_by_etcd, output))
        else:
            is_right = has_succeeded and bool(re.search(case.shows, output))
        if not is_right:
            failures = self.timeouts if "request timed out" in output else self.faults
            failures.append(f"{case.line}: unexpected output {output[-500:]!r}")
        bytes_, calls = (round(seconds * rate) for rate in WAITING_PER_SECOND)
        looks = int(seconds / LOOK_SECONDS)
        bytes_, calls = bytes_ + looks * LOOK.bytes, calls + looks * LOOK.calls
        if self._is_searched and re.search(cases.SEARCHING, case.line):
            bytes_, calls = bytes_ + SEARCH.bytes, calls + SEARCH.calls
        if self._is_etcd and not self._is_searched:
            bytes_ += case.compacted_bytes
        if cost.bytes > case.bytes + bytes_ or cost.calls > case.calls + calls:
            self.faults.append(f"{case.line}: {cost}, above {case.bytes} and {case.calls}")

    async def _command(self, case: Case) -> Outcome:
        terminal, words = Terminal(self._meter), shlex.split(self._filled(case.line))
        run = partial(terminal.run, ROOT, *words, stdin=case.stdin)
        if case.line.startswith("make-mirror"):
            async with background_tasks(run), open_client(self._words["MIRROR"]) as mirror:
                await until(partial(mirror.get, case.shows), FIRST_OUTPUT_SECONDS)
            return True, case.shows
        if case.is_endless:
            return await _first_output(case, run, lambda: terminal.out.getvalue().decode())
        done = await run()
        # Warnings about a busy machine are no fault of `doctor`.
        worst = 1 if words[0] in ("doctor", "migrate") else 0
        return done.status <= worst and "Error:" not in done.err, done.out + done.err

    async def _view(self, browser: Browser, case: Case) -> Outcome:
        target, _, body = self._filled(case.line).partition(" ")
        if target.partition("?")[0] in STREAMS:
            lines = Asked()
            if case.is_endless:
                return await _first_output(
                    case, partial(browser.lines, target, lines), lines.__str__
                )
            await browser.lines(target, lines)
            return not any("error" in line for line in lines), str(lines)
        found = await (browser.change(target, **json.loads(body)) if body else browser.read(target))
        return found.get("status", 200) == 200, str(found)


async def _first_output(
    case: Case, run: Callable[[], Awaitable[object]], output: Callable[[], str]
) -> Outcome:
    async with background_tasks(run):
        await until(lambda: re.search(case.shows, output()), FIRST_OUTPUT_SECONDS)
    return True, output()
