"""Under each lasting fault, the commands end by themselves, at the victim and at all members."""

from itertools import product

import pytest
import trio

from tests.polling import assert_in_time
from tests.system.observed.faults import FAULTS
from tests.system.observed.site import VICTIM, open_site
from trioetcd.cli.ctl import watchdog
from trioetcd.cli.ctl.command import all_commands
from trioetcd.wire.support.fan_out import ask_all

LINES = (
    *("get a", "get a --prefix", "put b 1", "del c --prefix", "txn", "history a", "du"),
    *("diff a 2 3", "undo a --to 2 --dry-run", "export", "export --since 2", "import keys"),
    *("doctor", "top --once", "actors", "migrate check", "reclaim --keep-history", "job-metrics"),
    *("endpoint health", "endpoint status", "endpoint hashkv", "defrag", "snapshot save saved"),
    *("compaction 1", "compaction 2 --physical", "alarm list", "alarm disarm", "member list"),
    *("quota list", "quota set q --keys 5", "quota remove r", "lease grant 5", "lease revoke 1"),
    *("lease list", "locks", "queue list", "schedule list", "auth status", "user list"),
    *("role list", "move-leader m1", "downgrade validate 3.5", "clients", "apply desired --yes"),
)
# These run until they are stopped or for a set time, or they need no cluster.
OTHERS = {
    "watch",
    "ui",
    "make-mirror",
    "lock",
    "elect",
    "check",
    "options",
    "completion",
    "version",
}
CASES = [
    *(("trioetcd", name) for name in FAULTS),
    ("etcd-3.5.1", "hung disk"),
]


def test_each_command_is_listed():
    assert {one.path[0] for one in all_commands()} - OTHERS == {one.split()[0] for one in LINES}


@pytest.mark.parametrize(("kind", "name"), CASES)
async def test_every_command_ends(kind, name, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    running = set(product(LINES, [(VICTIM,), ()]))

    async def run(case: tuple[str, tuple[str, ...]]) -> None:
        line, names = case
        done = await site.ctl(line, *names, stdin=b"\nput t 1\n\n\n")
        print(f"{trio.current_time() - began:.0f} s", case, int(done.status), repr(done.err[-99:]))
        assert "unknown flag" not in done.err
        running.remove(case)

    async with open_site(kind, tmp_path, FAULTS[name].needs, "follower") as site:
        for value in "123":
            await site.ctl(f"put a {value}")
        (tmp_path / "keys").write_text((await site.ctl("export")).out)
        (tmp_path / "desired").write_text("{prefix: d/, keys: {a: 1}}")
        async with FAULTS[name].strike(site):
            began = trio.current_time()
            with trio.move_on_after(2 * watchdog.STALL_SECONDS):
                await ask_all(sorted(running), run)
    assert_in_time(not running, running)
