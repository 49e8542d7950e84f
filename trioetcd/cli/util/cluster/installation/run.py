"""One run of `install`: chooses between a first installation and an update, and reports on it."""

import os
import sys
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.util.cluster.contents import SERVICE
from trioetcd.cli.util.cluster.installation import first, trial
from trioetcd.cli.util.cluster.installation.folder import (
    SETTINGS_FILE,
    UNIT_DIRECTORY,
    Folder,
    is_on,
)
from trioetcd.cli.util.cluster.installation.host import USER, Caller, Host
from trioetcd.cli.util.cluster.installation.service import Service
from trioetcd.cli.util.cluster.installation.update import Update
from trioetcd.cli.util.cluster.settings import BACKUP_TO, CONFIGURATION, DATA, Variables
from trioetcd.wire.support.durable_files import make_directory
from trioetcd.wire.support.portability import os_files

RESTORE_PROGRAM = "trioetcd.cli.util.commands.install_restore"


@dataclass(frozen=True)
class Options:
    """The command's flags."""

    dry_run: bool = False
    overwrite: bool = False
    restart: bool = False
    force: bool = False
    restore: bool = False
    history: str = ""
    no_start: bool = False
    behind_nat: bool = False


@dataclass(frozen=True)
class Run:
    service: Service
    folder: Folder
    options: Options
    say: Callable[[str], None]

    def install(self) -> None:
        """Raises CommandFailed, OSError."""
        with _only_run(self.service.host):
            if self.service.host.path(SETTINGS_FILE).exists():
                self._update(Update(self.service, self.folder))
            elif self.options.dry_run:
                self._show_first()
            else:
                self._install_first()

    # -- A machine without settings

    def _check_first(self) -> list[str]:
        """Return the trials that are due."""
        first.check_machine(self.service.host, self.folder)
        trials = [trial.PORTS, trial.BACKUP, *[trial.ADDRESS] * (not self.options.behind_nat)]
        if not self.options.restore:
            return [*trials, trial.NO_OTHER_CLUSTER]
        self._check_restore(self.folder.variables)
        return trials

    def _show_first(self) -> None:
        host, folder = self.service.host, self.folder
        trials = {*self._check_first()} - {trial.BACKUP}  # which writes a file
        for path in folder.files:
            self.say(f"{path}: added")
        account = host.account() or host.account("root")  # the member's user may be yet to come
        assert account is not None
        caller = Caller(account, folder.variables)
        checked = self.service.check(caller, folder.files)
        with self.service.staged(caller, folder.files) as trying:
            first.run_trials(host, trying, trials)
        self._show_check(checked)
        if account.name != USER:
            self.say(f"not checked: what the user {USER} may read and write")
        self.say(f"would install {folder.name}{' from its backup' * self.options.restore}")

    def _install_first(self) -> None:
        folder, trials = self.folder, self._check_first()
        with ExitStack() as undo:
            first.install(self.service, folder, trials, undo)
            if self.options.restore:
                self._restore(self.service.caller(SERVICE, folder.variables), undo)
            undo.pop_all()
        self.say(f"installed {folder.name}, with its settings in {CONFIGURATION}")
        self._start()

    def _start(self) -> None:
        if self.options.no_start:
            self.say("it starts with `systemctl start trioetcd`, or at the next boot")
            return
        folder, is_restored = self.folder, self.options.restore
        first.start(self.service, folder, needs_peers=not (is_restored or folder.joins))
        if is_restored:
            self.say(f"{folder.name} serves, and the other machines can join it")
        elif folder.joins:
            self.say(f"{folder.name} has joined the cluster")
        else:
            self.say(f"{folder.name} serves once a majority is installed")

    # -- A machine with settings

    def _update(self, update: Update) -> None:
        options, plan, name = self.options, update.plan, update.name
        if options.restore:
            self._check_restore(plan.after)
        for change in plan.changes:
            self.say(str(change))
        if plan.kept:
            self.say(f"kept as on this machine: {', '.join(plan.kept)}")
        if not options.overwrite:
            update.refuse_edits()
            update.refuse_unconfirmed_password(restores=options.restore)
        pending = update.pending()
        restarts = options.restart and bool(pending)
        if options.dry_run:
            self._show_check(update.check())
        else:
            if update.affects_start() or restarts:
                update.check()
            update.write()
        if plan.changes:
            self.say(f"{'would update' if options.dry_run else 'updated'} {name}")
        elif not (restarts or options.restore):
            self.say(f"{name} is unchanged")
        if not options.dry_run:
            self._after_update(update, restarts)
        elif restarts or options.restore:
            self.say(f"{name} would {'restart' if restarts else 'start from its backup'}")
        if pending and not restarts:
            self.say(f"a restart is pending, for the {' and the '.join(pending)}: add --restart")

    def _after_update(self, update: Update, restarts: bool) -> None:
        name, state = update.name, update.state
        if self.options.restore:
            with ExitStack() as undo:
                self._restore(update.caller, undo)
                undo.pop_all()
            self._start()
        elif restarts:
            update.restart(force=self.options.force, say=self.say)
            self.say(f"restarted {name}")
        elif not state.process_id:
            self.service.end_refused_replacement(name)
            if state.is_retried:
                failing = f"{name} fails to start, and systemd keeps trying"
                if self.options.restart and not update.plan.changes:
                    raise CommandFailed(f"{failing}; {self.service.why_it_exited()}")
                self.say(failing)
            else:
                self.say(f"{name} is stopped, and starts with `systemctl start trioetcd`")

    def _show_check(self, printed: str) -> None:
        for line in printed.splitlines():
            self.say(line)

    # -- The restore

    def _check_restore(self, variables: Variables) -> None:
        first.refuse_data(self.service.host, variables)
        if not variables.get(BACKUP_TO):
            raise CommandFailed(f"--restore needs the archive, but the folder has no {BACKUP_TO}")
        if is_on(variables, "ETCD_REPLICA"):
            raise CommandFailed("--restore needs the folder of a voter, but this is a replica's")
        state = self.service.state()
        if state.process_id or state.is_retried:
            raise CommandFailed("the service is running: run `systemctl stop trioetcd` first")

    def _restore(self, caller: Caller, undo: ExitStack) -> None:
        host, account = self.service.host, caller.account
        data_dir = host.path(caller.variables.get("ETCD_DATA_DIR", DATA))
        if not data_dir.exists():
            make_directory(data_dir)
            undo.callback(_remove_if_empty, data_dir)
        os_files.change_owner(data_dir, account.user, account.group)  # as systemd does at a start
        command = (sys.executable, "-m", RESTORE_PROGRAM, self.options.history)
        try:
            printed = host.run(*command, caller=caller, seconds=None, shows_errors=True)
        except CommandFailed as error:
            raise CommandFailed("the backup was not restored") from error
        self.say(f"restored the backup up to {printed.splitlines()[0]}")


def _remove_if_empty(directory: Path) -> None:
    if not any(directory.iterdir()):
        directory.rmdir()


@contextmanager
def _only_run(host: Host) -> Iterator[None]:
    descriptor = os_files.open_directory(host.path(UNIT_DIRECTORY))
    try:
        try:
            os_files.lock_file(descriptor)
        except BlockingIOError:
            raise CommandFailed("another `cluster install` is running on this machine") from None
        yield
    finally:
        os.close(descriptor)
