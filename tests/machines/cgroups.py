"""The control groups of the machines, which are new children of the host's.

systemd, Podman and the kubelet all manage a tree of cgroups. Each machine gets an empty cgroup as
the root of its cgroup namespace, so they cannot see the host's.
"""

from collections.abc import Sequence
from pathlib import Path

from tests.polling import retry

MOUNTS = Path("/sys/fs/cgroup")
NEEDED_CONTROLLERS = {"cpu", "cpuset", "memory", "pids"}  # by the kubelet
REMOVAL_SECONDS = 60.0  # for the last processes to exit


class NoCgroups(Exception):
    """The host has no cgroup in which machines could run."""


def is_version_2() -> bool:
    return (MOUNTS / "cgroup.controllers").exists()


def parents() -> list[Path]:
    """The cgroup that is to contain the machines, in each hierarchy. Raises NoCgroups."""
    lines = [line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines()]
    own = {kind.removeprefix("name=") or "unified": path[1:] for _, kind, path in lines}
    if is_version_2():
        return [_delegating_ancestor(MOUNTS / own["unified"])]
    found = {kind: MOUNTS / kind / path for kind, path in own.items()}
    found = {kind: group for kind, group in found.items() if group.is_dir()}
    if absent := NEEDED_CONTROLLERS - set(",".join(found).split(",")):
        raise NoCgroups(f"the cgroup controllers {', '.join(sorted(absent))} are not mounted")
    return list(found.values())


def _delegating_ancestor(own: Path) -> Path:
    """In version 2, a cgroup that has processes cannot pass controllers to its children."""
    for group in (own, *own.parents):
        control = group / "cgroup.subtree_control"
        if control.exists() and set(control.read_text().split()) >= NEEDED_CONTROLLERS:
            return group
    raise NoCgroups(
        f"no cgroup offers the controllers {', '.join(sorted(NEEDED_CONTROLLERS))} to its "
        "children; a container needs --cgroupns=host"
    )


def create(groups: Sequence[Path], processes: int) -> None:
    """Create cgroups that get as much of a busy CPU as so many processes, rather than as one."""
    for group in groups:
        group.mkdir()
        for weight in (group / "cpu.shares", group / "cpu.weight"):
            if weight.exists():
                weight.write_text(str(int(weight.read_text()) * processes))
        for limit in (group / "cpuset.cpus", group / "cpuset.mems"):
            if limit.exists() and not is_version_2():  # empty at first, which admits no process
                limit.write_text((group.parent / limit.name).read_text())


def joining(groups: Sequence[Path]) -> list[str]:
    """The beginning of a command that runs the rest of the command in these cgroups."""
    script = 'until [ "$1" = -- ]; do echo 0 >"$1/cgroup.procs"; shift; done; shift; exec "$@"'
    return ["sh", "-ec", script, "sh", *map(str, groups), "--"]


def remove(group: Path) -> None:
    """Remove a cgroup and all below it, as soon as their processes have exited."""
    for child in group.iterdir():
        if child.is_dir():
            remove(child)
    retry(group.rmdir, OSError, REMOVAL_SECONDS)
