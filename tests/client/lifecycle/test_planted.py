"""For each guarantee of a shutdown, the tests of this folder notice a bug that breaks it."""

import shutil
from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import NamedTuple

import pytest

from tests.client.lifecycle import (
    guarantees,
)

ROOT = Path(__file__).resolve().parents[3]
WORK = "client/background/work.py"


class Bug(NamedTuple):
    path: str  # in the package
    old: str
    new: str
    test: Callable[..., None]
    complaint: str  # with which that test must fail

    def source(self) -> str:
        source = (ROOT / "trioetcd" / self.path).read_text("utf-8")
        assert source.count(self.old) == 1
        return source.replace(self.old, self.new)


def jobs(kind, ending):
    return lambda server: guarantees.check_jobs(server.url, kind, ending)


def lock(kind, activity, ending):
    return partial(guarantees.check_locks, kind=kind, activity=activity, ending=ending)


def repeated(times, check):
    def checks(server):
        for _ in range(times):
            check(server)

    return checks


BUGS = {
    "claim-released-while-running": Bug(
        "blocking/jobs.py",
        "trio.CancelScope(shield=True)",
        "trio.CancelScope()",
        jobs("blocking", "close"),
        "a running function has lost its claim",
    ),
    "claims-during-grace": Bug(
        WORK,
        "self._stop_claiming()\n        self.closing.set()",
        "self.grace_seconds = min(self.grace_seconds, 3)\n        self.closing.set()",
        jobs("trio", "return"),
        "a job began in the shutdown",
    ),
    "no-grace": Bug(
        WORK,
        "await trio.sleep(self.grace_seconds)",
        "pass",
        jobs("trio", "return"),
        "a job has not had its grace",
    ),
    "no-grace-after-sys-exit": Bug(
        "client/bridge/asyncio_jobs.py",
        "if not is_paused(self.loop):",
        "if True:",
        jobs("asyncio", "sigterm"),
        "a job has not had its grace",
    ),
    "silent-cut-off": Bug(
        WORK,
        'log.warning(\n            "%s was cut off',
        'log.debug(\n            "%s was cut off',
        jobs("asyncio", "exception"),
        "a job was cut off silently",
    ),
    "exit-counts-an-attempt": Bug(
        WORK,
        "await self.on_overrun()",
        "pass",
        jobs("blocking", "sigterm"),
        "an attempt was counted",
    ),
    "exit-leaves-locks": Bug(
        "client/bridge/thread.py",
        "register_last(_stop_all)",
        "",
        lock("blocking", "holds", "ctrl-c"),
        "a lease is left behind",
    ),
    "child-keeps-locks": Bug(
        "client/transport/lifetime.py",
        "self.process_flag = forks.process_flag()",
        "self.process_flag = [1]",
        lock("asyncio", "holds", "fork"),
        "the child holds the lock",
    ),
    "signal-raises-in-place": Bug(
        "process/signals.py",
        "_exchange(number, _Guard(handler))",
        "pass",
        # The bug does no harm if the signal happens to arrive in the program's own task.
        repeated(5, lock("trio", "holds", "sigterm")),
        "a lease is left behind|the exit is not clean|the exit status is 1",
    ),
    "closed-before-exit-handlers": Bug(
        "client/bridge/thread.py",
        "register_last(_stop_all)",
        "atexit.register(_stop_all)",
        partial(
            guarantees.check_exit_handlers,
            opened="open_client(sys.argv[1])",
        ),
        "the client is closed",
    ),
    "job-error-escapes": Bug(
        "client/background/caller.py",
        'raise RuntimeError(f"{self._of} raised {error!r}") from error',
        "pass",
        partial(guarantees.check_job_errors, kind="trio"),
        "the exit status is 1",
    ),
    "is-lost-ignores-the-clock": Bug(
        "client/lease.py",
        " or self._now() >= self._ends_at",
        "",
        guarantees.check_pause,
        "an expired lock seems to be held",
    ),
}


@pytest.mark.parametrize("name", BUGS)
def test_the_bug_still_applies_to_the_source(name):
    compile(BUGS[name].source(), name, "exec")


@pytest.fixture(scope="module")
def package(tmp_path_factory):
    return shutil.copytree(ROOT / "trioetcd", tmp_path_factory.mktemp("planted") / "trioetcd")


@pytest.mark.realtime
@pytest.mark.core(3)
@pytest.mark.parametrize("name", BUGS)
def test_the_bug_is_noticed(name, package, server, monkeypatch):
    bug = BUGS[name]
    monkeypatch.setenv("PYTHONPATH", str(package.parent))
    (package / bug.path).write_text(bug.source(), "utf-8")
    try:
        with pytest.raises(AssertionError, match=bug.complaint):
            bug.test(server)
    finally:
        shutil.copy2(ROOT / "trioetcd" / bug.path, package / bug.path)
