"""The limit on this process's CPU time, as Kubernetes, Docker and systemd's CPUQuota set it.

A control group that has used its quota is paused until its period ends, usually for tens of
milliseconds.  The limits of the groups above it apply too.  The files are in memory, not on a disk.
Source: Linux Documentation/admin-guide/cgroup-v2.rst, and scheduler/sched-bwc.rst for version 1.
"""

from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple


class CPULimit(NamedTuple):
    cores: float
    throttled_seconds: float  # for which the limit has paused the group


def cpu_limit(process: Path) -> CPULimit | None:
    """The lowest limit and the pauses of all, or None without one.  `process` is in /proc."""
    limits = []
    with suppress(OSError, ValueError):  # not Linux
        for group in _groups(process):
            with suppress(OSError, ValueError, KeyError):  # it has no limit, or no CPU controller
                limits.append(_limit_of(group))
    if not limits:
        return None
    return CPULimit(min(limits).cores, sum(limit.throttled_seconds for limit in limits))


def _groups(process: Path) -> Iterator[Path]:
    """The directories of the process's group and its ancestors, as far as they are mounted."""
    memberships = [line.split(":", 2) for line in _lines(process / "cgroup")]
    paths = {name: Path(path) for _, names, path in memberships for name in names.split(",")}
    kind, path = ("cgroup", paths["cpu"]) if "cpu" in paths else ("cgroup2", paths.get(""))
    for line in _lines(process / "mountinfo"):
        _, _, _, root, mount_point, *_, found, _, options = line.split(" ")
        has_cpu = found == kind and (kind == "cgroup2" or "cpu" in options.split(","))
        if has_cpu and path is not None and path.is_relative_to(root):
            inside = path.relative_to(root)
            yield from (mount_point / group for group in (inside, *inside.parents))
            return


def _limit_of(group: Path) -> CPULimit:
    """Raises ValueError if the group has no limit."""
    counts = dict(map(str.split, _lines(group / "cpu.stat")))
    if (group / "cpu.max").exists():
        quota, period = map(int, (group / "cpu.max").read_text().split())
        return CPULimit(quota / period, int(counts["throttled_usec"]) / 1e6)
    quota, period = (int((group / f"cpu.cfs_{one}_us").read_text()) for one in ("quota", "period"))
    if quota < 0:
        raise ValueError("no limit")
    return CPULimit(quota / period, int(counts["throttled_time"]) / 1e9)


def _lines(path: Path) -> list[str]:
    return path.read_text(errors="surrogateescape").splitlines()
