"""The local checks of a member that has itself added, which come before the membership changes.

A voter that `--replace` has removed stays removed, so whatever could keep its successor from
starting is tried first.  The member has bound its ports and read its certificates even earlier.
"""

import os.path
from contextlib import closing

from trioetcd.actors.auth.tokens import BadTokenOptions, JWTSettings
from trioetcd.actors.wal.disk import Disk, DiskFull, write_file
from trioetcd.actors.wal.segments import SEGMENT_BYTES
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.errors import StartError, as_start_error, creating_log
from trioetcd.server.node.seams import Seams
from trioetcd.server.startup.actions import Situation
from trioetcd.server.startup.disk_state import Condition
from trioetcd.server.storage.data_directory import DataDirectory
from trioetcd.server.storage.disk_policy import lack_of_room_to_join
from trioetcd.wire.go import show_size

TRIAL_FILE = "probe.tmp"  # a file that is written and removed again
SPARE_FILES = 8  # that each disk must have inodes for; a startup creates fewer


def check_can_start(situation: Situation, seams: Seams) -> None:
    """Raises StartError."""
    with as_start_error("cannot join the cluster: "):
        if situation.state.condition is Condition.EMPTY:
            _check_storage(situation.settings, situation.directory)
        check_token_keys(situation.settings)
        check_audit_log(situation.settings, seams)


def _check_storage(settings: NodeSettings, directory: DataDirectory) -> None:
    disk, member, wal = directory.disk, directory.paths.member, directory.paths.wal
    directory.open_backend()
    directory.require_room_for_new_log()
    try:
        for path in (member, directory.paths.snap):
            _try_files(disk, path)
        with creating_log(wal):
            directory.cleanup.before_new_log()
            _try_log_directory(disk, wal)
    except DiskFull as error:
        disk.mkdir(parent := os.path.dirname(wal) or ".")
        data, log = disk.space(member), disk.space(parent)
        if data is None or log is None:
            raise
        keeps_copy = settings.reserve_defrag_space
        lack = lack_of_room_to_join(data, log, 0, has_log=False, keeps_copy=keeps_copy)
        if not lack:
            raise
        raise StartError(
            f"no space left on device to join: the disks of {member} and its log need at least "
            f"{show_size(lack)} more, and {'twice ' * keeps_copy}the size of the cluster's database"
        ) from error


def _try_files(disk: Disk, directory: str) -> None:
    """Write small files that exist together, and remove them."""
    names = [f"{TRIAL_FILE}{number}" for number in range(SPARE_FILES)]
    try:
        for name in names:
            write_file(disk, f"{directory}/{name}", f"{directory}/{TRIAL_FILE}", [b"\0"])
    finally:
        for name in disk.list(directory):
            if name in (TRIAL_FILE, *names):
                disk.unlink(f"{directory}/{name}")


def _try_log_directory(disk: Disk, wal: str) -> None:
    """Take the steps of `LogWriter.create`, but leave the directory empty.

    The last one fails for a mount point or a symbolic link.
    """
    scratch = f"{wal}.tmp"
    disk.mkdir(scratch)
    _try_files(disk, scratch)
    try:
        with closing(disk.create(f"{scratch}/{TRIAL_FILE}", SEGMENT_BYTES)) as file:
            file.datasync()
    finally:
        if TRIAL_FILE in disk.list(scratch):
            disk.unlink(f"{scratch}/{TRIAL_FILE}")
    disk.sync_directory(scratch)
    disk.rename(scratch, wal)
    disk.sync_directory(os.path.dirname(wal) or ".")


def check_token_keys(settings: NodeSettings) -> None:
    """Raises StartError if the keys of JSON Web Tokens are unusable."""
    if isinstance(settings.tokens, JWTSettings):
        from trioetcd.actors.auth.jwt_tokens import JWTTokens  # slow to load, and rarely used

        try:
            JWTTokens(settings.tokens, unix_seconds=lambda: 0.0)  # it issues no token
        except BadTokenOptions as error:
            raise StartError(str(error)) from error


def check_audit_log(settings: NodeSettings, seams: Seams) -> None:
    """Raises OSError if the member has an audit log that it cannot open."""
    if settings.audit_log is not None:
        with closing(seams.audit_file(settings.audit_log)) as audit:
            audit.open()
