"""The lease table, as far as the key-value store needs it."""

from __future__ import annotations

from typing import Protocol


class KeyLeases(Protocol):
    """Which key is attached to which lease."""

    def lease_of(self, key: bytes) -> int:
        """Return the lease of a key, or 0 if the key is attached to none."""
        ...

    def exists(self, lease_id: int) -> bool: ...

    def attach(self, lease_id: int, key: bytes) -> None: ...

    def detach(self, lease_id: int, key: bytes) -> None: ...

    def detach_all(self, keys: list[bytes]) -> None:
        """Detach those of the keys that are attached to a lease."""
        ...

    def begin_unpublished(self) -> None:
        """Keep attachments and detachments from readers until `publish`."""
        ...

    def publish(self) -> None: ...
