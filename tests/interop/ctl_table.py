"""What two programs print, command by command: the same, or why not."""

from collections import Counter
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path
from typing import NamedTuple

from packaging.version import Version

from tests.interop.ctl_differences import differences, reason_of
from tests.interop.ctl_random import random_lines
from tests.interop.ctl_terminals import (
    Etcdctl,
    Ours,
    Printed,
    Terminal,
    transcript,
    type_all,
)
from tests.interop.ctl_words import FORMATS
from tests.interop.etcd_programs import EXTRA, minor_version
from tests.interop.processes import Server

# The releases of etcdctl.
VERSIONS = ("3.5", "3.4", *(minor_version(one) for one in EXTRA if Version(one) >= Version("3.6")))


class Row(NamedTuple):
    theirs: Printed
    ours: Printed
    reason: str  # why they differ; empty: they do not, or must not

    @property
    def command(self) -> str:
        return self.theirs.typed.command

    @property
    def is_equal(self) -> bool:
        return self.theirs == self.ours

    @property
    def is_wrong(self) -> bool:
        """They differ, and nothing says that they may."""
        return not self.is_equal and not self.reason


class Table(NamedTuple):
    kind: str  # of the server
    version: str  # of etcdctl
    rows: Sequence[Row]

    def counts(self) -> Counter[str]:
        """Commands, by the reason why they differ; the empty one's are equal."""
        return Counter("" if row.is_equal else row.reason or "WRONG" for row in self.rows)

    def idle(self) -> list[str]:
        """Differences that are none any more."""
        used = {row.reason for row in self.rows if not row.is_equal}
        return [
            one.reason for one in differences(self.version, self.kind) if one.reason not in used
        ]


def compare(
    kind: str, version: str, home: Path, formats: Sequence[str] = FORMATS, *, whole: bool = True
) -> Table:
    """Both programs at once, each at a fresh server of the same kind."""
    pairs = _both(partial(transcript, kind, formats=formats, whole=whole), home, version)
    rows = [Row(*pair, reason_of(pair[0].typed.command, version, kind)) for pair in pairs]
    return Table(kind, version, rows)


def compare_random(kind: str, home: Path, seed: int, count: int, version: str = "3.5") -> Table:
    """As `compare`, of so many lines that nobody has chosen; none may differ."""

    def run(where: Path, terminal: Callable[[Server], Terminal]) -> list[Printed]:
        return type_all(kind, where, terminal, random_lines(seed, count))

    return Table(kind, version, [Row(*pair, "") for pair in _both(run, home, version)])


def _both(
    run: Callable[[Path, Callable[[Server], Terminal]], list[Printed]], home: Path, version: str
) -> list[tuple[Printed, Printed]]:
    with ThreadPoolExecutor(1) as pool:
        theirs = pool.submit(run, home / "etcdctl", partial(Etcdctl, version=version))
        ours = run(home / "ours", partial(Ours, version=version))
        return list(zip(theirs.result(), ours, strict=True))
