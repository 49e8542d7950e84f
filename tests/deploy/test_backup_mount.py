"""A member whose backup is on a volume that may not be mounted, in the sandbox of its unit."""

import os
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.deploy.commands import background, namespaces, run
from tests.free_port import free_port
from tests.interop.processes import READY, clean_environment, serve_command
from tests.polling import wait_until
from tests.prerequisites import missing, require_program

pytestmark = pytest.mark.realtime

# Like ReadWritePaths=-$0, this binds the directory to itself.  Later mounts of the machine appear.
SANDBOX = '{ [ ! -d "$0" ] || mount --rbind "$0" "$0"; } && exec "$@"'
NOT_MOUNTED = "nothing is mounted at"
HAS_BACKUP = "holds the backup of a cluster: "


class Machine:
    """A mount namespace in which the directory `share` can be mounted at `point`."""

    def __init__(self, home: Path, holder: int) -> None:
        self.share, self.point, self.data = home / "share", home / "point", home / "data"
        self.share.mkdir()
        self.point.mkdir()
        self._log = home / "log"
        self._enter = "nsenter", f"--target={holder}", "--mount"

    def mount(self) -> None:
        run(*self._enter, "mount", "--bind", self.share, self.point)

    def unmount(self) -> None:
        run(*self._enter, "umount", self.point)

    @contextmanager
    def member(self, backup: Path, mount_point: Path | str) -> Iterator[None]:
        clients = f"http://127.0.0.1:{free_port()}"
        variables = clean_environment(
            ETCD_DATA_DIR=str(self.data),
            ETCD_LISTEN_CLIENT_URLS=clients,
            ETCD_ADVERTISE_CLIENT_URLS=clients,
            ETCD_LISTEN_PEER_URLS=f"http://127.0.0.1:{free_port()}",
            ETCD_BACKUP_TO=str(backup),
            ETCD_BACKUP_MOUNT_POINT=str(mount_point),
        )
        sandbox = "unshare", "--mount", "--propagation=slave", "sh", "-c", SANDBOX, backup
        command = *self._enter, *sandbox, *serve_command("trioetcd")
        with self._log.open("w") as log, background(*command, env=variables, stderr=log):
            yield

    @property
    def log(self) -> str:
        return self._log.read_text()

    def wait_for(self, text: str) -> None:
        """Wait for a text in the log, before which the member must not serve."""
        wait_until(lambda: text in self.log or READY in self.log, what=lambda: self.log)
        assert text in self.log


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    require_program("unshare")
    if os.geteuid() != 0:
        missing("root")
    # `unshare` has first made the mounts private, so none reaches the real machine.
    with namespaces("--mount", setup="mount --make-rshared /") as holder:
        yield Machine(tmp_path, holder)


@pytest.mark.parametrize("folder", ["", "etcd"])
def test_only_a_member_that_has_lost_its_data_waits_for_the_mount(machine, folder):
    settings = machine.point / folder, machine.point
    machine.mount()
    with machine.member(*settings):
        wait_until(lambda: any((machine.share / folder).glob("*/*.db")), what=lambda: machine.log)
        assert NOT_MOUNTED not in machine.log

    machine.unmount()
    with machine.member(*settings):
        wait_until(lambda: READY in machine.log, what=lambda: machine.log)
        wait_until(lambda: "backup failed" in machine.log, what=lambda: machine.log)
        assert NOT_MOUNTED in machine.log
        assert not list(machine.point.iterdir())  # a backup there would be lost with the disk
        archived = set(machine.share.rglob("*"))
        machine.mount()
        wait_until(lambda: set(machine.share.rglob("*")) - archived, what=lambda: machine.log)

    machine.unmount()
    shutil.rmtree(machine.data)
    with machine.member(*settings):
        machine.wait_for(f"{NOT_MOUNTED} {machine.point}: mount that volume")
        machine.mount()
        machine.wait_for(HAS_BACKUP)


def test_a_new_cluster_begins_once_its_empty_volume_is_mounted(machine):
    with machine.member(machine.point, machine.point):
        machine.wait_for(NOT_MOUNTED)
        machine.mount()
        machine.wait_for(READY)


@pytest.mark.parametrize("corrected", ["/", ""])
def test_a_local_backup_needs_the_mount_point_corrected_or_cleared(machine, corrected):
    with machine.member(machine.share, machine.point):
        machine.wait_for("correct or clear --backup-mount-point")
    with machine.member(machine.share, corrected):
        machine.wait_for(READY)
        assert NOT_MOUNTED not in machine.log
