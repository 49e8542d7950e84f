"""Installs a machine's folder: creates the member's user, and copies its files and units.

No existing file is changed.  Each step records how to undo it, so that an error or a signal leaves
the machine as it was.  The settings are written last, and files that already have the right
contents are accepted, so the command can also be repeated after a power cut.
"""

import datetime
import http.client
import os
import shlex
import stat
import subprocess
import sys
import time
from collections.abc import Iterable, Mapping
from contextlib import ExitStack, closing, suppress
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

import trioetcd
from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.util.certificate_files import Inspection
from trioetcd.cli.util.cluster import contents, settings, trial
from trioetcd.cli.util.cluster.contents import BACKUP_DROP_IN, SERVICE, SETTINGS, UNITS
from trioetcd.cli.util.cluster.directory import PUBLIC, text_of
from trioetcd.cli.util.cluster.settings import CONFIGURATION, PLAIN_WORD, ROOT_PASSWORD
from trioetcd.wire.net.network import Address, parse_url, reason
from trioetcd.wire.support.durable_files import PRIVATE, make_directory, write_files
from trioetcd.wire.support.portability import os_files, os_mounts

USER = "etcd"
# Distributions give out system IDs from 100 upwards and from 999 downwards, so the next free one
# differs between machines, whereas this one is nearly always free.
USUAL_USER_ID = 379
UNIT_DIRECTORY = "/etc/systemd/system"
PROGRAM_IN_UNITS = "/opt/trioetcd/bin/trioetcd"
FOR_THE_MEMBER = 0o640  # the file belongs to root, so that the member cannot change it
OPEN_DIRECTORY = 0o755
STEP_SECONDS = 120.0  # for another program; a mount or a bucket may hang
METRICS_SECONDS = 2.0
POLL_SECONDS = 0.25  # far below the unit's RestartSec, so that no failure goes unseen
HIDDEN_BY_SANDBOX = ("/home", "/root", "/run/user", "/tmp", "/var/tmp")
CODE_DIRECTORIES = (str(Path(trioetcd.__file__).parent.parent), sys.prefix, sys.base_prefix)
_SYSTEM_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


class Account(NamedTuple):
    user: int
    group: int


class Host:
    """The machine's files and programs.  Tests replace it."""

    def path(self, absolute: str) -> Path:
        return Path(absolute)

    def mount_point_of(self, directory: str) -> str:
        return os_mounts.mount_point_of(directory)

    def has_metrics(self, address: Address) -> bool:
        """Whether the member serves metrics, as it does once it has opened all of its files."""
        host = "127.0.0.1" if address.host == "0.0.0.0" else address.host
        connection = http.client.HTTPConnection(host, address.port, timeout=METRICS_SECONDS)
        with suppress(OSError, http.client.HTTPException), closing(connection):
            connection.request("GET", "/metrics")
            with connection.getresponse() as response:
                return response.status == http.client.OK
        return False

    def run(
        self,
        *command: str,
        account: Account | None = None,
        variables: Mapping[str, str] | None = None,
        seconds: float | None = STEP_SECONDS,
    ) -> str:
        """Return a program's output.  Raises CommandFailed."""
        path = os.pathsep.join([*os.get_exec_path(), _SYSTEM_PATH])  # `su` leaves out sbin
        service = {"PATH": _SYSTEM_PATH, "HOME": settings.DATA, **(variables or {})}
        try:
            done = subprocess.run(
                command,
                env=service if account else {**os.environ, "PATH": path},
                cwd="/",
                user=account and account.user,
                group=account and account.group,
                extra_groups=account and os_files.groups_of(USER, account.group),
                stdin=subprocess.DEVNULL,
                capture_output=True,
                text=True,
                errors="replace",
                timeout=seconds,
            )
        except OSError as error:
            raise CommandFailed(f"{command[0]}: {reason(error)}") from error
        except subprocess.TimeoutExpired as error:
            raise CommandFailed(
                f"`{shlex.join(command)}` did not end in {seconds:.0f} s"
            ) from error
        if done.returncode:
            failure = f"`{shlex.join(command)}` exited with status {done.returncode}"
            raise CommandFailed(done.stderr.strip() or failure)
        return done.stdout


@dataclass(frozen=True)
class Folder:
    """What a machine's folder contains."""

    variables: Mapping[str, str]
    files: Mapping[str, bytes]  # by their paths on the machine

    @property
    def name(self) -> str:
        return self.variables["ETCD_NAME"]

    @property
    def joins(self) -> bool:
        return "ETCD_JOIN" in self.variables


def read_folder(host: Host, folder: Path, program: Path) -> Folder:
    """Read a machine's folder, and give its units this program and the backup's mount point.

    Raises CommandFailed, OSError.
    """
    text = text_of(folder / SETTINGS) if (folder / SETTINGS).exists() else ""
    variables = settings.parse_settings(text, str(folder / SETTINGS))
    if not (name := variables.get("ETCD_NAME")):
        raise CommandFailed(
            f"{folder} is not a machine's folder, because it has no {SETTINGS} that names a "
            f"member: give this machine's copy of {contents.MACHINES}/NAME"
        )
    files = {ROOT_PASSWORD: (folder / ROOT_PASSWORD).read_bytes()}
    for certs in (settings.CLIENT_CERTS, settings.PEER_CERTS):
        paths = (f"{certs}/{stem}.pem" for stem in ("ca", name, f"{name}-key"))
        certificates = {path: (folder / path).read_bytes() for path in paths}
        if wrong := Inspection(certificates, datetime.datetime.now(datetime.UTC), 0).wrong:
            raise CommandFailed(
                f"{wrong[0].partition(': create ')[0]}: check this machine's clock, or write the "
                "folder again with `trioetcd util cluster add`"
            )
        files |= certificates
    placed = {f"{CONFIGURATION}/{path}": data for path, data in files.items()}
    units = {unit: text_of(folder / UNITS / unit) for unit in contents.UNIT_NAMES}
    if backup := settings.backup_directory(variables):
        drop_in = text_of(folder / UNITS / BACKUP_DROP_IN)
        units[BACKUP_DROP_IN] = contents.with_mount_point(drop_in, host.mount_point_of(backup))
    for unit, unit_text in units.items():
        placed[f"{UNIT_DIRECTORY}/{unit}"] = _unit_running(program, unit_text).encode()
    return Folder(variables, placed | {f"{CONFIGURATION}/{SETTINGS}": text.encode()})


def _unit_running(program: Path, unit: str) -> str:
    """A unit that runs this program, and whose sandbox does not hide it."""
    needed = {str(program.parent), *CODE_DIRECTORIES}
    hidden = {path for path in needed if _is_within(path, HIDDEN_BY_SANDBOX)}
    # The outermost of the hidden directories are mounted into the sandbox.
    shown = sorted(path for path in hidden if not _is_within(path, hidden - {path}))
    for path in (str(program), *shown):
        if not PLAIN_WORD.fullmatch(path):
            raise CommandFailed(
                f"a unit cannot name {path!r}: install trioetcd at a path without spaces or "
                "special characters, such as /opt/trioetcd"
            )
    if shown:
        opened = f"ProtectHome=tmpfs\nBindReadOnlyPaths={' '.join(shown)}"
        unit = unit.replace("ProtectHome=yes", opened)
    return unit.replace(PROGRAM_IN_UNITS, str(program))


def _is_within(path: str, directories: Iterable[str]) -> bool:
    return any(map(Path(path).is_relative_to, directories))


class Installation:
    """The installation of one folder on one machine."""

    def __init__(self, host: Host, folder: Folder, program: Path) -> None:
        self._host = host
        self._folder = folder
        self._program = program
        self._backup = settings.backup_directory(folder.variables)
        self._undo = ExitStack()

    def install(self, *, is_behind_nat: bool) -> None:
        """Do everything but start the member.  Raises CommandFailed, OSError."""
        self._refuse_existing()
        if self._backup:
            self._check_backup_directory()
        *files, settings_file = self._folder.files  # `read_folder` puts the settings last
        with self._undo:
            account = self._account() or self._create_account()
            self._try_program(account)
            for path in files:
                self._write(path, account)
            if self._backup:
                self._hand_over_backup_directory(account)
            command = [sys.executable, "-m", trial.__name__, *[trial.BEHIND_NAT] * is_behind_nat]
            self._host.run(*command, account=account, variables=self._folder.variables)
            self._write(settings_file, account)
            self._host.run("systemctl", "daemon-reload")
            self._host.run("systemctl", "enable", SERVICE)
            self._undo.pop_all()

    def start(self) -> None:
        """Start the member, and wait as far as it can get by itself.  Raises CommandFailed."""
        try:
            if self._folder.joins:
                self._host.run("systemctl", "start", SERVICE, seconds=None)
            else:
                self._host.run("systemctl", "start", "--no-block", SERVICE)
                self._wait_for_initial_member()
        except CommandFailed as error:
            raise CommandFailed(
                f"{self._folder.name} is installed, but did not start; `journalctl -u trioetcd` "
                f"shows why, and systemd keeps trying: {error.text}"
            ) from error

    def _wait_for_initial_member(self) -> None:
        """It becomes ready only with a majority, whose machines may be yet to come."""
        urls = self._folder.variables.get("ETCD_LISTEN_METRICS_URLS", "").split(",")
        plain = [parse_url(url) for url in urls if url.startswith("http://")]
        if not plain:  # the operator has edited the folder, and nothing shows the progress
            return
        deadline = time.monotonic() + STEP_SECONDS
        while not self._host.has_metrics(plain[0]):
            state = self._host.run("systemctl", "show", "--value", "--property=SubState", SERVICE)
            if state.startswith("auto-restart"):
                raise CommandFailed("the member has exited")
            if time.monotonic() > deadline:
                raise CommandFailed(f"the member is still starting after {STEP_SECONDS:.0f} s")
            time.sleep(POLL_SECONDS)

    # -- Checks

    def _refuse_existing(self) -> None:
        variables = self._folder.variables
        for directory in filter(None, map(variables.get, ("ETCD_DATA_DIR", "ETCD_WAL_DIR"))):
            if not _is_empty(self._host.path(directory)):
                raise CommandFailed(
                    f"this machine already has data in {directory}; see `trioetcd manual members "
                    "'Replace a member'`"
                )
        for name, data in reversed([*self._folder.files.items()]):
            path = self._host.path(name)
            is_leftover = path.name != SETTINGS and path.is_file() and path.read_bytes() == data
            if os.path.lexists(path) and not is_leftover:
                raise CommandFailed(
                    f"this machine already has settings in {name}; if they are obsolete, clear it "
                    "as in `trioetcd manual members 'Remove a member'`"
                )

    def _check_backup_directory(self) -> None:
        directory, variables = self._backup, self._folder.variables
        if _is_within(directory, HIDDEN_BY_SANDBOX):
            raise CommandFailed(
                f"the service's sandbox hides {directory}: choose a destination for the backup "
                "elsewhere, such as in /mnt"
            )
        if not self._host.path(directory).is_dir():
            raise CommandFailed(f"the backup's directory {directory} is missing: mount it first")
        has_peers = self._folder.joins or "," in variables.get("ETCD_INITIAL_CLUSTER", "")
        if has_peers and self._host.mount_point_of(directory) == "/":
            raise CommandFailed(
                f"the backup's directory {directory} is on this machine's root file system, which "
                "the other members do not share: mount it first"
            )

    def _try_program(self, account: Account) -> None:
        try:
            self._host.run(str(self._program), "version", account=account)
        except CommandFailed as error:
            raise CommandFailed(
                f"the user {USER} cannot run {self._program}: install trioetcd and its Python "
                f"where all users can read them, such as in /opt ({error.text.splitlines()[-1]})"
            ) from error

    # -- Changes

    def _account(self, name: str = USER) -> Account | None:
        try:
            _, _, user, group, *_ = self._host.run("getent", "passwd", name).split(":")
        except CommandFailed:
            return None
        return Account(int(user), int(group))

    def _create_account(self) -> Account:
        """A shared directory knows its owner only by number, so all machines need the same."""
        options = ["--system", "--user-group", f"--home-dir={settings.DATA}"]
        owner = [self._host.path(self._backup).stat().st_uid] if self._backup else []
        if free := [one for one in (*owner, USUAL_USER_ID) if not self._account(str(one))]:
            options.append(f"--uid={free[0]}")
        self._host.run("useradd", *options, "--shell=/usr/sbin/nologin", USER)
        self._undo.callback(self._remove_account)
        if account := self._account():
            return account
        raise CommandFailed(f"`getent passwd {USER}` does not find the user that was just created")

    def _remove_account(self) -> None:
        with suppress(CommandFailed):  # the first error is the one to report
            self._host.run("userdel", USER)

    def _write(self, name: str, account: Account) -> None:
        path, mode = self._host.path(name), PUBLIC
        for directory in reversed(path.parents):
            if not directory.exists():
                make_directory(directory)
                self._undo.callback(directory.rmdir)
                directory.chmod(OPEN_DIRECTORY)
        if not path.exists():
            self._undo.callback(path.unlink, missing_ok=True)
            write_files(path.parent, [(path.name, self._folder.files[name], PRIVATE)])
        if path.name == SETTINGS:  # systemd reads it for the member
            mode = PRIVATE
        elif contents.is_secret(name):
            mode = FOR_THE_MEMBER
            os_files.change_owner(path, -1, account.group)
        path.chmod(mode)

    def _hand_over_backup_directory(self, account: Account) -> None:
        """The operator cannot give a new directory to a user that does not exist yet."""
        path = self._host.path(self._backup)
        before = path.stat()
        with suppress(PermissionError):  # a file server may not trust root; the trial decides
            if before.st_uid == 0 and _is_empty(path):
                os_files.change_owner(path, *account)
                self._undo.callback(os_files.change_owner, path, before.st_uid, before.st_gid)
                path.chmod(0o700)
                self._undo.callback(path.chmod, stat.S_IMODE(before.st_mode))


def _is_empty(directory: Path) -> bool:
    return not directory.exists() or set(os.listdir(directory)) <= {"lost+found"}
