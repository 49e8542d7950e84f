"""What the backend needs to know about disk space.  A member's `DiskSpace` provides it."""

from typing import Protocol

FULL_DISK_PAUSE = 0.2  # seconds between looks at a full disk


class Room(Protocol):
    """The space on the database's disk."""

    def is_full(self, size: int) -> bool:
        """Whether the disk cannot take `size` bytes."""
        ...

    def lack_of_room(self, what: str, size: int) -> str:
        """Why a second database of `size` bytes does not fit; empty if it does."""
        ...


class _UnlimitedRoom:
    def is_full(self, size: int) -> bool:
        return False

    def lack_of_room(self, what: str, size: int) -> str:
        return ""


UNLIMITED_ROOM: Room = _UnlimitedRoom()
