"""The member's service, as systemd knows it: its state, its user and variables, and its start."""

import json
import re
import shlex
import tempfile
import time
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from typing import NamedTuple

import trioetcd.wire.version
from trioetcd.cli.errors import REPLACEMENT_REFUSED_STATUS, CommandFailed
from trioetcd.cli.util.cluster.contents import SERVICE
from trioetcd.cli.util.cluster.directory import text_of
from trioetcd.cli.util.cluster.installation.folder import (
    DROP_IN_FILE,
    SERVICE_FILE,
    SETTINGS_FILE,
)
from trioetcd.cli.util.cluster.installation.host import (
    OPEN_DIRECTORY,
    STEP_SECONDS,
    USER,
    Account,
    Caller,
    Host,
    TookTooLong,
)
from trioetcd.cli.util.cluster.settings import CONFIGURATION, DATA, Variables, parse_settings
from trioetcd.wire.net.network import Address, parse_url

POLL_SECONDS = 0.25  # far below the unit's RestartSec, so that no failure goes unseen
RESTART_SECONDS = 600.0  # until a member serves again; it may have to replay a long log
TICK_SECONDS = 0.1  # the start of a process is known only to a tick of the clock
CODE_FILE = Path(trioetcd.wire.version.__file__)  # pip writes it anew with each release
SEE_JOURNAL = "`journalctl -u trioetcd` shows why"
_FATAL_LINE = re.compile(r'(?m)^\{"level":"fatal",.*')
_MADE_BY_SYSTEMD = {"STATE_DIRECTORY": DATA, "LOGS_DIRECTORY": "/var/log/etcd"}
_BUILD_INFO = re.compile(r'trioetcd_build_info\{version="([^"]*)"')
_STAGED = re.compile(r"/run/trioetcd-\w+")
_STATE = ("ActiveState", "SubState", "MainPID", "ExecMainStatus", "NeedDaemonReload")


class State(NamedTuple):
    process_id: int  # 0 if the member does not run
    serves: bool
    is_retried: bool  # it has failed, and systemd is about to start it again
    has_failed: bool
    was_refused: bool  # as a replacement
    has_outdated_units: bool


class Service:
    """All methods raise CommandFailed or OSError."""

    def __init__(self, host: Host, program: Path) -> None:
        self.host = host
        self.program = program

    def state(self) -> State:
        shown = dict(self._show(SERVICE, *_STATE))
        process_id = int(shown.get("MainPID") or 0)
        is_retried = shown.get("SubState", "").startswith("auto-restart")
        return State(
            process_id,
            serves=shown.get("ActiveState") == "active",
            is_retried=is_retried,
            has_failed=is_retried or shown.get("ActiveState") == "failed",
            was_refused=shown.get("ExecMainStatus") == str(REPLACEMENT_REFUSED_STATUS),
            has_outdated_units=shown.get("NeedDaemonReload") == "yes",
        )

    def reload_units(self) -> None:
        self.host.run("systemctl", "daemon-reload")

    def caller(self, unit: str, settings: Variables) -> Caller:
        """A unit's user and variables, with its drop-ins, and with `settings` for etcd.env."""
        user, variables, from_files = USER, dict[str, str](), dict[str, str]()
        for name, value in self._show(unit, "User", "Environment", "EnvironmentFiles"):
            path = value.rpartition(" (ignore_errors=")[0]
            if name == "User":
                user = value or USER  # empty if the unit is missing
            elif name == "Environment":
                variables = dict(word.partition("=")[::2] for word in shlex.split(value))
            elif path == SETTINGS_FILE:
                from_files |= settings
            elif path and self.host.path(path).exists():
                from_files |= parse_settings(text_of(self.host.path(path)), path)
        if not (account := self.host.account(user)):
            raise CommandFailed(f"{unit} runs as the user {user}, which does not exist")
        return Caller(account, {**variables, **settings, **from_files})

    def _show(self, unit: str, *names: str) -> Iterator[tuple[str, str]]:
        shown = self.host.run("systemctl", "show", f"--property={','.join(names)}", unit)
        return (line.partition("=")[::2] for line in shown.splitlines())

    # -- Checks

    def try_program(self, account: Account) -> None:
        try:
            self.host.run(str(self.program), "version", caller=Caller(account, {}))
        except CommandFailed as error:
            raise CommandFailed(
                f"the user {account.name} cannot run {self.program}: install trioetcd and its "
                "Python where all users can read them, such as in /opt "
                f"({error.text.splitlines()[-1]})"
            ) from error

    def check(self, caller: Caller, files: Mapping[str, bytes]) -> str:
        """Run `serve --check` as if these files were in place, and return what it has printed."""
        self.try_program(caller.account)
        with self.staged(caller, files) as trying:
            try:
                return self.host.run(str(self.program), "serve", "--check", caller=trying)
            except CommandFailed as error:
                why = _STAGED.sub(CONFIGURATION, error.text)
                raise CommandFailed(f"the member would not start: {why}") from error

    @contextmanager
    def staged(self, caller: Caller, files: Mapping[str, bytes]) -> Iterator[Caller]:
        """A caller whose variables name temporary copies of these files, which are not in place."""
        variables = {**_MADE_BY_SYSTEMD, **caller.variables}
        if drop_in := files.get(DROP_IN_FILE):
            variables |= re.findall(r'(?m)^Environment="(\w+)=(.*)"$', drop_in.decode())
        with tempfile.TemporaryDirectory(prefix="trioetcd-", dir=self.host.path("/run")) as made:
            Path(made).chmod(OPEN_DIRECTORY)
            for name, path in caller.variables.items():
                if path in files:
                    variables[name] = path.replace(CONFIGURATION, f"/run/{Path(made).name}")
                    self.host.write(variables[name], files[path], caller.account, ExitStack())
            yield Caller(caller.account, variables)

    def outdated_parts(self, process_id: int, settings: Variables) -> list[str]:
        """What a restart would load anew.  A member loads certificates and the password as needed.

        The times of the files also show edits, and the changes of an earlier or interrupted run.
        """
        host = self.host
        since, now = host.started_at(process_id) + TICK_SECONDS, time.time()
        drop_ins = host.path(f"{SERVICE_FILE}.d").glob("*.conf")
        parts = {
            "settings": [host.path(SETTINGS_FILE)],
            "unit": [host.path(SERVICE_FILE), *drop_ins],
            "program": [self.program, CODE_FILE],
        }
        # A time in the future would ask for a restart at every run.
        found = {
            part
            for part, paths in parts.items()
            if any(path.exists() and since < path.stat().st_mtime <= now for path in paths)
        }
        address = _metrics_address(settings)
        running = _BUILD_INFO.search(host.metrics(address) if address else "")
        if running and running[1] != trioetcd.wire.version.RELEASE:
            found.add("program")
        return [part for part in parts if part in found]

    # -- Starts

    def start(self, settings: Variables, *, needs_peers: bool) -> None:
        """Wait until the member serves, or with `needs_peers`, until it lacks only a majority."""
        if not needs_peers:
            self.host.run("systemctl", "start", SERVICE, seconds=None)
            return
        self.host.run("systemctl", "start", "--no-block", SERVICE)
        if not (address := _metrics_address(settings)):  # nothing shows the progress
            return
        deadline = time.monotonic() + STEP_SECONDS
        while not self.host.metrics(address):
            if self.state().has_failed:
                raise CommandFailed("the member has exited")
            if time.monotonic() > deadline:
                raise TookTooLong(f"the member is still starting after {STEP_SECONDS:.0f} s")
            time.sleep(POLL_SECONDS)

    def restart(self, settings: Variables, *, needs_peers: bool) -> None:
        """Wait like `start`.  Raises TookTooLong if the new process neither serves nor exits."""
        if needs_peers:  # the old process must not be the one that responds
            self.host.run("systemctl", "stop", SERVICE)
            self.start(settings, needs_peers=True)
        else:  # systemd finishes this job even if this process is killed
            self.host.run("systemctl", "restart", SERVICE, seconds=RESTART_SECONDS)

    def why_it_exited(self) -> str:
        """A clause with the error of the latest process, or else with where to look for it."""
        with suppress(CommandFailed, LookupError, ValueError):
            invocation = dict(self._show(SERVICE, "InvocationID"))["InvocationID"]
            self.host.run("journalctl", "--sync")
            own = f"_SYSTEMD_INVOCATION_ID={invocation}"
            logged = self.host.run("journalctl", "--output=cat", "--lines=20", own)
            return f'its log says "{json.loads(_FATAL_LINE.findall(logged)[-1])["error"]}"'
        return SEE_JOURNAL

    def end_refused_replacement(self, name: str) -> None:
        """At the next boot, the member that it replaces might be down, and would be removed."""
        state = self.state()
        if state.was_refused and not state.process_id:
            self.host.run("systemctl", "disable", "--now", SERVICE)
            raise CommandFailed(
                f"the member {name} is running on another machine, so this machine has not taken "
                "its place, and its service is disabled: if you mean that member, stop it, and run "
                "`systemctl enable --now trioetcd` here; otherwise clear this machine as in "
                "`trioetcd manual members 'Remove a member'`, and leave the cluster as it is"
            )


def _metrics_address(settings: Variables) -> Address | None:
    urls = settings.get("ETCD_LISTEN_METRICS_URLS", "").split(",")
    return next((parse_url(url) for url in urls if url.startswith("http://")), None)
