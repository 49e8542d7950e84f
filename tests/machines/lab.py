"""The folder and the namespaces in which the machines of one run live, and their removal.

The stages run in a child process with its own network, mounts and process ids. However that process
ends, the kernel then removes the machines, their mounts and their switch. Only a folder and cgroups
remain, which the parent removes. If the parent is killed too, the next run removes them.
"""

import fcntl
import os
import shutil
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path

from tests.machines import cgroups
from tests.machines.cache import Cache
from tests.machines.machine import ADDRESSES, SWITCH, Machine
from tests.machines.processes import ROOT, report, run
from tests.promises.history import RELEASES, unpack

# The beginning of a command that runs in a lab's namespaces, and dies with its parent.
ISOLATED = (
    *("setpriv", "--pdeathsig=KILL"),
    *("unshare", "--net", "--mount", "--pid", "--kill-child", "--mount-proc"),
)
PREFIX = "trioetcd-lab-"
BUSY_PROCESSES = 8  # roughly, on all machines of a stage together


@contextmanager
def lab_folder(cache: Cache) -> Iterator[Path]:
    """Create the folder of a run, and afterwards remove all that the run has left."""
    for lock in cache.folder.glob(f"{PREFIX}*/lock"):
        with suppress(BlockingIOError, FileNotFoundError), lock.open() as file:
            fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
            _remove(lock.parent)
    folder = Path(tempfile.mkdtemp(prefix=PREFIX, dir=cache.folder))
    with (folder / "lock").open("w") as file:
        fcntl.flock(file, fcntl.LOCK_EX)
        try:
            yield folder
        finally:
            _remove(folder)


def _remove(folder: Path) -> None:
    for record in folder.glob("*.cgroups"):
        for group in map(Path, record.read_text().splitlines()):
            if group.exists():
                cgroups.remove(group)
    _delete(folder)


def _delete(folder: Path) -> None:
    run("rm", "-rf", "--one-file-system", folder)


class Lab:
    """Starts machines. Create it only in a process that was started with `ISOLATED`.

    All machines see the folder `share` at /share. It has the working tree in `source`, and the last
    release in `release`.
    """

    def __init__(self, cache: Cache, folder: Path) -> None:
        assert os.getpid() == 1, "outside its namespaces, a lab would change the host's network"
        self.cache = cache
        self.share = folder / "share"
        self._folder = folder
        run("ip", "link", "add", SWITCH, "up", "type", "bridge")
        (self.share / "mnt").mkdir(parents=True)
        _copy_working_tree(self.share / "source")
        unpack(RELEASES[-1], self.share / "release")
        self.add("wheels", cache.wheels())

    def add(self, name: str, item: Path) -> None:
        """Show a folder of the cache at /share/NAME."""
        # Hard links need no mount, and survive a run that replaces the item.
        if not (self.share / name).exists():
            run("cp", "--archive", "--link", item, self.share / name)

    @contextmanager
    def machines(self, count: int) -> Iterator[list[Machine]]:
        """Run new machines during the block. If it fails, print what they have logged."""
        with ExitStack() as stack:
            names, cpu_weight = [*ADDRESSES][:count], BUSY_PROCESSES // count
            yield [stack.enter_context(self._machine(name, cpu_weight)) for name in names]

    @contextmanager
    def _machine(self, name: str, cpu_weight: int) -> Iterator[Machine]:
        report(f"Starting {name}")
        groups = [parent / f"{self._folder.name}-{name}" for parent in cgroups.parents()]
        (self._folder / f"{name}.cgroups").write_text("\n".join(map(str, groups)))
        machine = Machine(self._folder / name, groups)
        machine.start(self.cache.machine(), self.share, cpu_weight)
        try:
            yield machine
        except Exception:
            print(machine.diagnosis(), flush=True)
            raise
        finally:
            machine.stop()
            _delete(self._folder / name)


def _copy_working_tree(to: Path) -> None:
    """Copy the files that a commit would have, including changes that are not committed yet."""
    listing = run("git", "-C", ROOT, "ls-files", "-z", "--cached", "--others", "--exclude-standard")
    for name in filter(None, listing.split("\0")):
        if (ROOT / name).exists():
            (to / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, to / name, follow_symlinks=False)
