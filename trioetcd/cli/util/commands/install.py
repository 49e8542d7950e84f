"""cluster install: puts a machine's folder in place, and runs its member under systemd."""

from pathlib import Path

from trioetcd.cli.errors import CommandFailed
from trioetcd.cli.pflag import Flag
from trioetcd.cli.util.cluster import settings
from trioetcd.cli.util.command import Command, Invocation
from trioetcd.cli.util.commands.program import executable
from trioetcd.cli.util.interrupts import unwinding_on_signals
from trioetcd.wire.support import portability
from trioetcd.wire.support.portability import os_files


def install(invocation: Invocation) -> None:
    from trioetcd.cli.util.cluster.installation import Host, Installation, read_folder

    path = Path(invocation.only_argument("cluster install requires this machine's folder"))
    if portability.NAME != "linux" or not os_files.is_root():
        raise CommandFailed("cluster install has to run as root, on Linux with systemd")
    host, program = Host(), executable()
    folder = read_folder(host, path, program)
    installation = Installation(host, folder, program)
    with unwinding_on_signals():
        installation.install(is_behind_nat=invocation.parsed.is_on("behind-nat"))
    invocation.print(f"installed {folder.name}, with its settings in {settings.CONFIGURATION}\n")
    if invocation.parsed.is_on("no-start"):
        invocation.print("it starts with `systemctl start trioetcd`, or at the next boot\n")
        return
    installation.start()
    serves = "has joined the cluster" if folder.joins else "serves once a majority is installed"
    invocation.print(f"{folder.name} {serves}\n")


COMMAND = Command(
    ("cluster", "install"),
    "Installs a machine's folder on this machine, and starts its member under systemd",
    install,
    "<folder>",
    flags={
        "no-start": Flag(False, "Enable the service, but do not start it"),
        "behind-nat": Flag(False, "Accept a member's address that this machine does not have"),
    },
)
