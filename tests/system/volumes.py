"""Small file systems on loop devices, which a test may fill or freeze."""

import subprocess
from contextlib import contextmanager
from pathlib import Path

from tests.prerequisites import missing, require_program

MIB = 1 << 20


@contextmanager
def mounted(folder: Path, kind: str, options: str = "defaults"):
    image, volume = folder / "image", folder / "volume"
    volume.mkdir()
    with image.open("wb") as file:
        file.truncate(300 * MIB)  # the smallest XFS
    subprocess.run([require_program(f"mkfs.{kind}"), "-q", image], check=True)
    if subprocess.run(["mount", "-o", f"loop,{options}", image, volume], check=False).returncode:
        missing(f"the right to mount {kind} from a loop device")
    try:
        yield volume
    finally:
        subprocess.run(["umount", volume], check=True)
        image.unlink()


def fill(volume: Path) -> None:
    """The syncs make btrfs release old blocks, and need new ones for the next overwrite."""
    for size in ("1M", "4k"):
        subprocess.run(["sync", "-f", volume], check=False)
        append = [f"of={volume}/filler", f"bs={size}", "oflag=append", "conv=notrunc"]
        subprocess.run(["dd", "if=/dev/zero", *append], check=False)
