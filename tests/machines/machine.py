"""A machine: Debian with systemd as process 1, in namespaces and cgroups of its own."""

import os
import signal
import subprocess
import sys
from collections.abc import Sequence
from ipaddress import IPv4Address
from pathlib import Path

from tests.docs.machines import NAMES
from tests.machines import cgroups
from tests.machines.boot import CONFINED
from tests.machines.processes import COMMAND_SECONDS, ROOT, CommandFailed, run, write
from tests.polling import retry, wait_until

SWITCH = "switch"
ADDRESSES = {name: f"10.0.0.{number}" for number, name in enumerate(NAMES, 1)}  # as in the manual
NAMESPACES = ("--mount", "--net", "--pid", "--ipc", "--uts", "--cgroup")
PATH = "/usr/local/bin:/usr/sbin:/usr/bin:/share/kubernetes/bin"
PATIENCE_SECONDS = 300.0  # for any one step, on a busy host
POLL_SECONDS = 2.0
# Like an operator's terminal, each script begins with the variables that the previous one exported.
_PRELUDE = """
[ ! -e /run/variables ] || source /run/variables
cd /share/source
trap 'declare -px >/run/variables.$$; mv /run/variables.$$ /run/variables' EXIT
set -eo pipefail
"""


class Machine:
    """One machine, with a cable to the switch, and no default route."""

    def __init__(self, home: Path, groups: Sequence[Path]) -> None:
        self.name = home.name
        self.address = ADDRESSES[self.name]
        self._home = home
        self._groups = groups
        self._init = 0  # the id of process 1, outside the machine

    def start(self, template: Path, share: Path, cpu_weight: int) -> None:
        home, self._origin = self._home, (template, share, cpu_weight)
        for folder in ("upper", "work", "root"):
            (home / folder).mkdir(parents=True)
        run("cp", "-a", template / "var", home)
        hosts = "".join(f"{address} {name}\n" for name, address in ADDRESSES.items())
        write(home / "upper/etc/hosts", f"127.0.0.1 localhost\n{hosts}")
        write(home / "upper/etc/hostname", f"{self.name}\n")
        cgroups.create(self._groups, cpu_weight)
        boot = [sys.executable, "-m", "tests.machines.boot", str(template), str(home), str(share)]
        command = [*cgroups.joining(self._groups), "unshare", *NAMESPACES, "--kill-child", *boot]
        with (home / "boot.log").open("w") as log:
            self._parent = subprocess.Popen(
                command, cwd=ROOT, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )
        wait_until(self._has_systemd, PATIENCE_SECONDS, f"systemd on {self.name}", interval=0.5)
        self._connect()

    def _has_systemd(self) -> bool:
        if self._parent.poll() is not None:
            log = (self._home / "boot.log").read_text()
            raise CommandFailed(f"The boot of {self.name}", "has failed", log)
        try:
            self._init = int(run("pgrep", "--exact", "systemd", f"--parent={self._parent.pid}"))
        except CommandFailed:
            return False
        return Path(f"/proc/{self._init}/root/run/systemd/private").exists()

    def _connect(self) -> None:
        # With a random hardware address, a replacement would be unreachable for each machine that
        # still has its predecessor in the ARP cache.
        hardware = (b"\2\0" + IPv4Address(self.address).packed).hex(":")
        card = f"eth0 address {hardware} netns {self._init}"
        run("ip", *f"link add {self.name} up master {SWITCH} type veth peer {card}".split())
        self.shell(
            f"ip link set lo up; ip link set eth0 up; ip addr add {self.address}/24 dev eth0"
        )
        self.shell("systemctl is-system-running --wait || systemctl --failed")

    def stop(self) -> None:
        """Cut the power. All processes of the machine die with its process 1."""
        run("ip", "link", "delete", self.name)
        os.kill(self._init, signal.SIGKILL)
        self._parent.wait()
        for group in self._groups:
            cgroups.remove(group)

    def replace(self, address: str) -> None:
        """Lose the machine with its disk, and start a blank one with the same name."""
        self.stop()
        run("rm", "-rf", "--one-file-system", self._home)
        self.address = address
        self.start(*self._origin)

    def shell(self, script: str, stdin: str = "", seconds: float = COMMAND_SECONDS) -> str:
        """Run a script as root in the clone, and return its output. Raises CommandFailed."""
        # systemd has moved itself into init.scope, and the groups above it may have no processes.
        scopes = [(group / "init.scope", group) for group in self._groups]
        groups = [scope if scope.exists() else group for scope, group in scopes]
        enter = [*cgroups.joining(groups), "nsenter", f"--target={self._init}", *NAMESPACES]
        variables = ["env", "-i", "HOME=/root", f"PATH={PATH}", "LANG=C.UTF-8"]
        bash = [*CONFINED, "bash", "-c", _PRELUDE + script]
        try:
            return run(*enter, *variables, *bash, stdin=stdin, seconds=seconds)
        except CommandFailed as error:
            raise CommandFailed(f"On {self.name}: {script}", error.problem, error.output) from None

    def run(self, commands: str) -> tuple[int, str]:
        """Like `shell`, in the form that `tests.docs.machines` plays a page with."""
        try:
            return 0, self.shell(f"exec 2>&1\n{commands}", seconds=PATIENCE_SECONDS)
        except CommandFailed as error:
            return 1, f"{error.problem}:\n{error.output}"

    def until(self, script: str, stdin: str = "") -> str:
        """Repeat a script until it succeeds, and return its output. Raises NotInTime."""
        return retry(
            lambda: self.shell(script, stdin),
            CommandFailed,
            PATIENCE_SECONDS,
            interval=POLL_SECONDS,
        )

    def write(self, path: str, text: str) -> None:
        self.shell(f"install -D -m 644 /dev/stdin {path}", text)

    def diagnosis(self) -> str:
        """The end of the journal, and on a Kubernetes node the state and the logs of the pods."""
        _, printed = self.run("""
            set +e
            journalctl --no-pager --lines=40 | cut -c -300
            [ -e ~/.kube/config ] || exit 0
            kubectl get pods,pvc -o wide
            kubectl get events | tail -n 30
            kubectl get pods -o name | xargs -n 1 kubectl logs --prefix --tail=30
            true
        """)
        return f"== {self.name}\n{printed}"
