"""Runs containers of an image as processes in Linux namespaces.

A container is process 1, has a read-only root file system, and has the address of its host on a
private network.  Only the given host names resolve.
"""

import os
import shlex
import signal
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import ExitStack
from dataclasses import dataclass, field
from pathlib import Path

from tests.deploy.commands import PATIENCE, namespaces, run
from tests.deploy.image import Image
from tests.interop.misfortunes import until


@dataclass(frozen=True)
class Container:
    host: str
    command: Sequence[str]
    variables: Mapping[str, str] = field(default_factory=dict)
    mounts: Sequence[tuple[Path, str, bool]] = ()  # the source, the target, and if it is read-only
    user: tuple[int, int] = (0, 0)


class Runtime:
    def __init__(self, image: Image, home: Path, stack: ExitStack) -> None:
        self.home = home
        self._image = image
        self._stack = stack
        self._hub = self._new_network()
        self._networks: dict[str, int] = {}  # the process that holds each host's namespace
        self._running: dict[str, subprocess.Popen] = {}
        (home / "hosts").write_text("127.0.0.1 localhost\n")
        self._ip(self._hub, "link add hub type bridge", "link set hub up")

    def _new_network(self) -> int:
        return self._stack.enter_context(namespaces("--net"))

    def _ip(self, network: int, *commands: str) -> None:
        run(
            "nsenter",
            f"--target={network}",
            "--net",
            "ip",
            "-batch",
            "-",
            input="\n".join(commands),
        )

    def connect(self, host: str) -> list[str]:
        """Add the host unless it exists, and return the command that enters its network."""
        if host not in self._networks:
            own = self._networks[host] = self._new_network()
            address = f"10.0.0.{len(self._networks)}"
            cable = f"link add to{own} type veth peer name eth0 netns {own}"
            self._ip(self._hub, cable, f"link set to{own} master hub up")
            self._ip(own, f"addr add {address}/24 dev eth0", "link set eth0 up", "link set lo up")
            with (self.home / "hosts").open("a") as hosts:
                hosts.write(f"{address} {host}\n")
        return ["nsenter", f"--target={self._networks[host]}", "--net"]

    def add_alias(self, name: str, host: str) -> None:
        with (self.home / "hosts").open("a") as hosts:
            hosts.write(f"10.0.0.{list(self._networks).index(host) + 1} {name}\n")

    def client(self, *command: object) -> list[object]:
        """The command line that runs a program of this machine on a host of its own."""
        script = f'mount --bind {self.home}/hosts /etc/hosts; exec env -i "$@"'
        return [*self.connect("client"), "unshare", "--mount", "sh", "-ec", script, "sh", *command]

    def command_line(self, container: Container) -> list[str]:
        root, config = self._image.files, self._image.config
        usual = [(self.home / "hosts", "/etc/hosts", True), (Path("/dev/null"), "/dev/null", False)]
        steps = [["mount", "--bind", "-r", root, root]]
        for source, target, is_read_only in [*usual, *container.mounts]:
            point = root / target[1:]
            point.mkdir(parents=True, exist_ok=True) if source.is_dir() else point.touch()
            steps.append(["mount", "--bind", "-r" if is_read_only else "-w", source, point])
        steps.append(["mount", "-t", "proc", "proc", root / "proc"])
        variables = [*config["Env"], *map("=".join, container.variables.items())]
        uid, gid = container.user
        enter = [f"--root={root}", f"--wd={config['WorkingDir']}", f"-S{uid}", f"-G{gid}"]
        steps.append(["exec", "env", "-i", *variables, "unshare", *enter, *container.command])
        script = "\n".join(shlex.join(map(str, step)) for step in steps)
        return [
            *self.connect(container.host),
            "unshare",
            "--mount",
            "--pid",
            "--fork",
            "sh",
            "-ec",
            script,
        ]

    def start(self, container: Container) -> None:
        with (self.home / f"{container.host}.log").open("a") as log:
            process = subprocess.Popen(self.command_line(container), stderr=log, process_group=0)
        self._running[container.host] = process
        self._stack.callback(_kill, process)

    def process_id(self, host: str) -> int:
        return int(run("pgrep", "--parent", self._running[host].pid))

    def wait(self, host: str) -> int:
        return self._running[host].wait(PATIENCE)

    def stop(self, host: str) -> None:
        os.kill(self.process_id(host), signal.SIGTERM)
        assert self.wait(host) == 0, self.logs()

    def kill(self, host: str) -> None:
        _kill(self._running[host])

    def get(self, url: str) -> str:
        """Raises Failed unless the response has a status of success."""
        return run(*self.client("curl", "--silent", "--show-error", "--fail", url))

    def until(self, what: str, holds) -> None:
        until(what, holds, PATIENCE, self.logs)

    def logs(self) -> str:
        return "\n".join(
            f"-- {log.stem}\n{log.read_text()[-2500:]}" for log in self.home.glob("*.log")
        )


def _kill(process: subprocess.Popen) -> None:
    if process.poll() is None:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
