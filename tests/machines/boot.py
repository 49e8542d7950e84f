"""Process 1 of a new machine: mounts its file systems, and becomes systemd.

The machine shares the host's kernel, so it must not be able to change the kernel's settings. /sys
and /proc/sys are read-only, except for the settings of the machine's own network, and /dev has no
real device.
"""

import os
import socket
import sys
from pathlib import Path

from tests.machines import cgroups
from tests.machines.processes import run

DEVICES = ("null", "zero", "full", "random", "urandom", "tty")
# Drops the capabilities whose effects no namespace confines.
CONFINED = [
    "setpriv",
    "--bounding-set=-sys_module,-sys_time,-sys_rawio,-syslog,-audit_control,-wake_alarm",
]


def boot(template: Path, home: Path, share: Path) -> None:
    """Start the machine whose disk is the folder `home`, which also gives it its name."""
    socket.sethostname(home.name)
    layers = f"lowerdir={template},upperdir={home}/upper,workdir={home}/work"
    run("mount", "-t", "overlay", "-o", layers, "overlay", home / "root")
    os.chdir(home / "root")
    # The container engines keep overlays in /var, and an overlay cannot lie on another.
    for source, target in ((home / "var", "var"), (share, "share"), (share / "mnt", "mnt")):
        os.makedirs(target, exist_ok=True)
        run("mount", "--bind", source, target)
    _mount_kernel_settings()
    _mount_cgroups()
    _mount_devices(home / "console")
    os.mkdir("host")
    run("pivot_root", ".", "host")
    os.chdir("/")
    run("umount", "--lazy", "/host")
    run("mount", "--make-rshared", "/")
    os.execvpe("setpriv", [*CONFINED, "/lib/systemd/systemd"], {"container": "test"})


def _mount_kernel_settings() -> None:
    run("mount", "-t", "proc", "proc", "proc")
    run("mount", "-t", "sysfs", "sysfs", "sys")
    for path in ("proc/sys", "proc/sys/net"):
        run("mount", "--bind", path, path)
    for path in ("proc/sys", "sys"):
        run("mount", "-o", "remount,bind,ro", path)


def _mount_cgroups() -> None:
    top = Path("sys/fs/cgroup")
    if cgroups.is_version_2():
        # A mount of cgroup2 sets its options for the whole host, unless it is in a namespace.
        run("mount", "-t", "cgroup2", "cgroup2", top)
        return
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", top)
    for kind in (group.relative_to(cgroups.MOUNTS).parts[0] for group in cgroups.parents()):
        (top / kind).mkdir()
        if kind == "unified":
            run("mount", "-t", "cgroup2", "cgroup2", top / kind)
        else:
            options = "none,name=systemd" if kind == "systemd" else kind
            run("mount", "-t", "cgroup", "-o", options, "cgroup", top / kind)
    run("mount", "-o", "remount,ro", top)


def _mount_devices(console: Path) -> None:
    run("mount", "-t", "tmpfs", "-o", "mode=755", "tmpfs", "dev")
    run("cp", "-a", *(f"/dev/{name}" for name in DEVICES), "dev")
    os.mkdir("dev/pts")
    run("mount", "-t", "devpts", "-o", "newinstance,ptmxmode=666,gid=5", "devpts", "dev/pts")
    os.symlink("pts/ptmx", "dev/ptmx")
    console.touch()
    Path("dev/console").touch()
    run("mount", "--bind", console, "dev/console")


if __name__ == "__main__":
    boot(*map(Path, sys.argv[1:]))
