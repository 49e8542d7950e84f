"""The CPU limit is found in both versions of control groups, inside and outside containers."""

from pathlib import Path

import pytest

from trioetcd.server.metrics.cpu_limit import CPULimit, cpu_limit

V2 = "30 1 0:26 {root} {point} rw shared:4 - cgroup2 cgroup2 rw"
V1 = "31 1 0:27 {root} {point} rw - cgroup cgroup rw,cpu,cpuacct"
OTHERS = "20 1 8:1 / / rw - ext4 /dev/sda rw\n29 1 0:25 / /cpuset rw - cgroup cgroup rw,cpuset\n"


def version_2(group: str, quota: object, paused: int = 0) -> dict[str, str]:
    stat = f"usage_usec 9\nthrottled_usec {paused * 10**6}\n"
    return {f"{group}/cpu.max": f"{quota} 100000\n", f"{group}/cpu.stat": stat}


def version_1(group: str, quota: int, paused: int = 0) -> dict[str, str]:
    return {
        f"{group}/cpu.cfs_quota_us": f"{quota}\n",
        f"{group}/cpu.cfs_period_us": "100000\n",
        f"{group}/cpu.stat": f"nr_throttled 9\nthrottled_time {paused * 10**9}\n",
    }


CASES = {
    "a container": ("0::/", V2, "/", version_2(".", 10_000, 3), CPULimit(0.1, 3)),
    "no limit": ("0::/unit", V2, "/", version_2("unit", "max"), None),
    "no controller": ("0::/unit", V2, "/", {"unit/cpu.stat": "usage_usec 9\n"}, None),
    "a slice above the unit": (
        "0::/slice/unit",
        V2,
        "/",
        version_2("slice", 50_000, 2) | version_2("slice/unit", 200_000, 1),
        CPULimit(0.5, 3),
    ),
    "version 1 next to version 2": (
        "3:cpuset:/\n2:cpu,cpuacct:/unit\n0::/unit",
        V1,
        "/",
        version_1(".", -1) | version_1("unit", 25_000, 4),
        CPULimit(0.25, 4),
    ),
    "version 1 in a container": (
        "2:cpu,cpuacct:/docker/1",
        V1,
        "/docker/1",
        version_1(".", 5_000, 1),
        CPULimit(0.05, 1),
    ),
    "version 1 without a limit": ("2:cpu,cpuacct:/", V1, "/", version_1(".", -1), None),
    "a group that is not mounted": ("0::/other", V2, "/unit", version_2(".", 10_000), None),
}


@pytest.mark.parametrize("case", CASES.values(), ids=list(CASES))
def test_the_lowest_limit_is_found(case, tmp_path: Path):
    membership, mount, root, files, expected = case
    (tmp_path / "cgroup").write_text(f"{membership}\n")
    (tmp_path / "mountinfo").write_text(OTHERS + mount.format(root=root, point=tmp_path / "sys"))
    for name, text in files.items():
        (tmp_path / "sys" / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / "sys" / name).write_text(text)
    assert cpu_limit(tmp_path) == expected


def test_a_system_without_proc_has_no_limit(tmp_path: Path):
    assert cpu_limit(tmp_path / "missing") is None
