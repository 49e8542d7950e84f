"""Finds out whether this host can run the machines, before anything is downloaded."""

import os
import shutil
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.machines import cgroups
from tests.machines.processes import ROOT, CommandFailed, run
from tests.promises.history import RELEASES

# Each program, and where to get it.
PROGRAMS = {
    "unshare": "util-linux",
    "nsenter": "util-linux",
    "setpriv": "util-linux",
    "ip": "iproute2",
    "pgrep": "procps",
    "git": "git",
    "debootstrap": "debootstrap",
    "micromamba": "micromamba, from conda-forge",
}
DISK_GIB = 10
MEMORY_GIB = 4
CORES = 2


def obstacles(cache: Path) -> list[str]:
    """The reasons why the machines cannot run here; none if they can."""
    if sys.platform != "linux":
        return [f"they are made of Linux namespaces, and this system is {sys.platform}"]
    found = [
        f"the program {program} is missing; install {package}"
        for program, package in PROGRAMS.items()
        if not shutil.which(program)
    ]
    if os.geteuid() != 0:
        found.append("namespaces, mounts and cgroups need root")
    if found:
        return found
    try:
        cache.mkdir(mode=0o700, parents=True, exist_ok=True)  # it will have setuid programs
        with tempfile.TemporaryDirectory(dir=cache) as scratch:
            found += _refused_operations(Path(scratch))
    except OSError as error:
        return [f"the cache {cache} is not writable ({error.strerror}); choose one with --cache"]
    return [*found, *_lacking_cgroups(), *_lacking_resources(cache)]


def _refused_operations(scratch: Path) -> Iterator[str]:
    overlay = "mount -t overlay -o lowerdir=lower,upperdir=upper,workdir=work overlay root"
    isolated = ["unshare", "--mount", "--net", "--pid", "--ipc", "--uts", "--cgroup", "--fork"]
    trials: dict[str, list[str | Path]] = {
        "a bridge with a veth cable cannot be created": [
            *(*isolated, "sh", "-ec", "ip link add type bridge; ip link add type veth")
        ],
        "the cache's file system cannot hold an overlay or devices; choose another with --cache": [
            *(*isolated, f"--wd={scratch}", "sh", "-ec"),
            f"mkdir lower upper work root; {overlay}; cp -a /dev/null .; : >null",
        ],
        "the last release is not in the clone; fetch the whole history": [
            *("git", "-C", ROOT, "cat-file", "-e", RELEASES[-1])
        ],
    }
    if error := _error_of(*isolated, "true"):
        yield f"namespaces cannot be created; a container needs --privileged ({error})"
        return
    for problem, command in trials.items():
        if error := _error_of(*command):
            yield f"{problem} ({error})"


def _error_of(*command: str | Path) -> str:
    try:
        run(*command)
    except CommandFailed as failure:
        return " ".join(failure.output.split()) or "no reason given"
    return ""


def _lacking_cgroups() -> Iterator[str]:
    try:
        for parent in cgroups.parents():
            os.rmdir(tempfile.mkdtemp(dir=parent))
    except cgroups.NoCgroups as error:
        yield str(error)
    except OSError as error:
        yield f"cgroups cannot be created; a container needs --privileged ({error})"


def _lacking_resources(cache: Path) -> Iterator[str]:
    memory = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE")
    for what, present, needed in (
        (f"GiB of free space in {cache}", shutil.disk_usage(cache).free / 2**30, DISK_GIB),
        ("GiB of memory", memory / 2**30, MEMORY_GIB),
        ("CPU cores", os.cpu_count() or 1, CORES),
    ):
        if present < needed:
            yield f"they need {needed} {what}, and this host has {present:.1f}"
