"""Which entries in Linux's table of mounts show a volume.  tests/deploy has real mounts."""

from pathlib import PurePosixPath

import pytest

from trioetcd.wire.support.portability.os_mounts import is_mounted, mount_point_of, mount_points

ROOT = "20 1 8:1 /@root / rw shared:1 - btrfs /dev/sda1 rw"
SHARE = "30 20 0:50 / /mnt/b rw shared:2 - nfs4 nas:/b rw"
AUTOMOUNT = "31 20 0:40 / /mnt/b rw - autofs systemd-1 rw"
SANDBOX = "32 20 8:1 /@root/mnt/b /mnt/b rw master:1 - btrfs /dev/sda1 rw"


@pytest.mark.parametrize(
    ("lines", "points"),
    [
        ([], []),
        ([SHARE], ["/mnt/b"]),
        ([AUTOMOUNT], []),
        ([AUTOMOUNT, "33 31 0:50 / /mnt/b rw - nfs4 nas:/b rw"], ["/mnt/b"]),
        ([SANDBOX], []),
        ([SANDBOX, "33 32 0:50 / /mnt/b rw - nfs4 nas:/b rw"], ["/mnt/b"]),
        ([SHARE, "33 30 0:50 /etcd /mnt/b/etcd rw - nfs4 nas:/b rw"], ["/mnt/b"]),
        (["30 20 8:1 /@root/srv /mnt/b rw - btrfs /dev/sda1 rw"], ["/mnt/b"]),
        (["30 20 8:2 /@root/mnt/b /mnt/b rw - btrfs /dev/sda2 rw"], ["/mnt/b"]),
        ([r"30 20 0:50 / /a\040-\040b\134040 rw - tmpfs  rw"], [r"/a - b\040"]),
    ],
)
def test_only_a_volume_counts_as_a_mount(lines, points):
    table = "".join(f"{line}\n" for line in (ROOT, *lines))
    assert mount_points(table) == set(map(PurePosixPath, ["/", *points]))


def test_an_ordinary_or_a_missing_directory_belongs_to_the_mount_above_it(tmp_path):
    point = mount_point_of(tmp_path / "missing")
    assert tmp_path.resolve().is_relative_to(point)
    assert is_mounted(point)
    assert not is_mounted(tmp_path)
    assert not is_mounted(tmp_path / "missing")
