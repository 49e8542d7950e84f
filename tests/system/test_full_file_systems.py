"""A member on a real ext4, XFS or btrfs file system that another program fills."""

import os
import signal
import subprocess
import sys
from contextlib import closing, contextmanager
from pathlib import Path

import pytest

from tests.polling import retry, wait_until
from tests.system.volumes import MIB, fill, mounted
from trioetcd import blocking
from trioetcd.actors.wal.disk import RealDisk
from trioetcd.errors import EtcdError, NoSpace
from trioetcd.wire.support.portability.os_files import free_bytes

NOT_YET = EtcdError  # while the member adapts to the disk
RETRY_SECONDS = 40

pytestmark = [pytest.mark.slow, pytest.mark.realtime]


@contextmanager
def serving(volume: Path):
    """Yield the process and a client.  The process is killed at the end."""
    url = f"unix://{volume.parent}/client"
    flags = [f"--{kind}-client-urls={url}" for kind in ("listen", "advertise")]
    flags += [f"--listen-peer-urls=unix://{volume.parent}/peer", f"--data-dir={volume}/data"]
    with (
        open("log", "wb") as log,
        subprocess.Popen([sys.executable, "-m", "trioetcd", "serve", *flags], stderr=log) as member,
    ):
        try:
            with blocking.open_client(url, timeout=2) as client:
                yield member, client
        finally:
            member.kill()


def refuses_puts(client) -> bool:
    try:
        client.put("probe", "1")
    except EtcdError as error:
        return isinstance(error, NoSpace)
    return False


@pytest.mark.parametrize("kind", ["ext4", "xfs", "btrfs"])
def test_a_full_disk_neither_kills_a_member_nor_loses_data(kind, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)  # for the log
    with mounted(tmp_path, kind) as volume:
        with serving(volume) as (member, client):
            retry(lambda: client.put("kept", "1"), NOT_YET, RETRY_SECONDS)
            for _ in range(2):
                fill(volume)
                wait_until(lambda: refuses_puts(client), RETRY_SECONDS, "puts are refused")
                assert client.text("kept") == "1"
                client.delete("probe")
        assert member.returncode == -signal.SIGKILL
        fill(volume)
        with serving(volume) as (member, client):
            retry(lambda: member.poll() or client.text("kept"), NOT_YET, RETRY_SECONDS)
            if member.returncode is not None:  # rewriting the log's end needs space on btrfs
                assert (kind, member.returncode) == ("btrfs", 1)
                assert "no space left on device" in Path("log").read_text().lower()
        (volume / "filler").unlink()
        subprocess.run(["sync", "-f", volume], check=True)
        with serving(volume) as (_, client):
            retry(lambda: client.put("again", "1"), NOT_YET, RETRY_SECONDS)
            assert client.text("kept") == "1"


@pytest.mark.parametrize("owner", [0, 1234])
def test_the_reserved_blocks_of_ext4_are_free_only_for_their_owner(owner, tmp_path):
    with mounted(tmp_path, "ext4", f"resuid={owner}") as volume:
        status, free = os.statvfs(volume), free_bytes(volume)
        assert (free > status.f_bavail * status.f_frsize) == (owner == os.geteuid())
        fill(volume)
        assert abs((volume / "filler").stat().st_size - free) < MIB or owner != os.geteuid()


@pytest.mark.parametrize("kind", ["ext4", "xfs"])
def test_a_segment_gets_back_the_space_that_a_restart_has_released(kind, tmp_path):
    """The disk has space for the rest of the segment, but not for the whole segment."""
    with (
        mounted(tmp_path, kind) as volume,
        closing(RealDisk().create(f"{volume}/segment", 64 * MIB)) as segment,
    ):
        with (volume / "filler").open("wb") as filler:
            os.posix_fallocate(filler.fileno(), 0, free_bytes(volume) - 4 * MIB)
        segment.truncate(32 * MIB)
        segment.truncate(64 * MIB)
        assert (volume / "segment").stat().st_blocks * 512 >= 64 * MIB


def test_space_that_xfs_sets_aside_for_a_growing_file_counts_as_free(tmp_path):
    with mounted(tmp_path, "xfs") as volume, (volume / "db").open("wb", buffering=0) as database:
        before = RealDisk().space(str(volume)).free
        for _ in range(40):
            database.write(bytes(MIB))
            os.fsync(database.fileno())
        assert before - free_bytes(volume) > 50 * MIB
        assert abs(before - RealDisk().space(str(volume)).free - 40 * MIB) < MIB
