"""The file `member/identity`: the ids and the origin of a member, for the day that its log is lost.

The log and the other members can replace all of it, so a damaged file counts as a missing one.
"""

from __future__ import annotations

import json
from contextlib import suppress
from dataclasses import dataclass, field

import google_crc32c
import trio

from trioetcd.actors.cluster.origin import Origin
from trioetcd.actors.kernel import Worker
from trioetcd.actors.raft.types import NodeID
from trioetcd.actors.wal.disk import Disk, read_file, write_file
from trioetcd.wire.support.log import Log


@dataclass
class Identity:
    member_id: NodeID
    cluster_id: int
    origin: Origin = field(default_factory=Origin)
    # For each member that was healed: a process of its name with a lower commit index is outdated.
    healed_at: dict[NodeID, int] = field(default_factory=dict)
    snapshot_request: tuple[int, int] = (0, 0)  # see `RequestDigests.note_snapshot`
    formats: dict[NodeID, int] = field(default_factory=dict)  # see `Formats.last_known`

    def encode(self) -> bytes:
        """A line of JSON, and a line with its CRC-32C."""
        fields = {
            "member": self.member_id,
            "cluster": self.cluster_id,
            "origin": self.origin,
            "healed_at": sorted(self.healed_at.items()),
            "snapshot_request": self.snapshot_request,
            "formats": sorted(self.formats.items()),
        }
        text = json.dumps(fields).encode()
        return b"%b\n%08x\n" % (text, google_crc32c.value(text))


def read_identity(disk: Disk, path: str) -> Identity | None:
    """Return None if the file is missing, unreadable or damaged."""
    with suppress(OSError, ValueError):
        text, checksum = read_file(disk, path).splitlines()
        if int(checksum, 16) == google_crc32c.value(text):
            fields = json.loads(text)
            origin, healed_at = Origin(*fields["origin"]), dict(fields["healed_at"])
            index, digest = fields.get("snapshot_request", (0, 0))
            ids, formats = (fields["member"], fields["cluster"]), dict(fields.get("formats", ()))
            return Identity(*ids, origin, healed_at, (index, digest), formats)
    return None


def write_identity(disk: Disk, path: str, encoded: bytes) -> None:
    """Replace the file; durable when this returns.  Blocks."""
    write_file(disk, path, f"{path}.tmp", [encoded])


class IdentityFile:
    """The identity of a running member."""

    def __init__(self, identity: Identity, disk: Disk, path: str, worker: Worker, log: Log) -> None:
        """`worker` has one thread, so that the latest content is written last."""
        self.identity = identity
        self._disk = disk
        self._path = path
        self._worker = worker
        self._log = log
        self._saved = identity.encode()

    async def save(self) -> None:
        """Make changes of `identity` durable.

        A member with a full disk has to keep voting, so a failure is only logged.  The next call
        tries again.
        """
        encoded = self.identity.encode()
        if encoded != self._saved:
            try:
                with trio.CancelScope(shield=True):
                    await self._worker.run(write_identity, self._disk, self._path, encoded)
                self._saved = encoded
            except OSError as error:
                self._log.warning("failed to save a file", path=self._path, error=str(error))
