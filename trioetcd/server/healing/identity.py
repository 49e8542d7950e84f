"""The file `member/identity`: the ids and the origin of a member, for the day that its log is lost.

It also has the member's `Evidence` about other machines.  The log and the other members can replace
all of it, so a damaged file counts as a missing one.
"""

import json
import os.path
from collections.abc import Callable
from contextlib import closing, suppress
from copy import deepcopy
from dataclasses import dataclass, field

import trio

from trioetcd.actors.cluster.origin import Origin
from trioetcd.actors.kernel import Executor
from trioetcd.actors.raft.types import NodeID
from trioetcd.actors.wal.disk import Disk, DiskFull, read_file, write_file
from trioetcd.actors.wal.segments import SECTOR_BYTES
from trioetcd.server.healing.evidence import Evidence
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.pb import etcdserverpb
from trioetcd.wire.support.crc import crc32c
from trioetcd.wire.support.log import Log

_JSON_BYTES = SECTOR_BYTES - len("\n01234567\n")


@dataclass
class Identity:
    member_id: NodeID
    cluster_id: int
    origin: Origin = field(default_factory=Origin)
    # For each member that was healed: a process of its name with a lower commit index is outdated.
    healed_at: dict[NodeID, int] = field(default_factory=dict)
    # The index and digest of the last committed request of the member that last sent a snapshot.
    snapshot_request: tuple[int, int] = (0, 0)
    formats: dict[NodeID, int] = field(default_factory=dict)  # the last that each member reported
    former_urls: tuple[str, ...] = ()  # the peer URLs that `member update` has taken from it
    evidence: Evidence = field(default_factory=Evidence)

    @classmethod
    def from_metadata(cls, metadata: bytes) -> Identity:
        """The ids in the metadata of a log."""
        ids = etcdserverpb.Metadata.FromString(metadata)
        return cls(ids.NodeID, ids.ClusterID)

    @property
    def metadata(self) -> bytes:
        """The ids, as each segment of the log begins with them."""
        ids = etcdserverpb.Metadata(NodeID=self.member_id, ClusterID=self.cluster_id)
        return ids.SerializeToString()

    def __str__(self) -> str:
        return f"member {self.member_id:x} of cluster {self.cluster_id:x}"

    def encode(self) -> bytes:
        """A line of JSON and a line with its CRC-32C, padded to fill at least one sector."""
        fields: dict[str, object] = {
            "member": self.member_id,
            "cluster": self.cluster_id,
            "origin": self.origin,
            "healed_at": sorted(self.healed_at.items()),
            "snapshot_request": self.snapshot_request,
            "formats": sorted(self.formats.items()),
        }
        if self.former_urls:
            fields["former_urls"] = self.former_urls
        if evidence := self.evidence.to_json():
            fields["evidence"] = evidence
        text = json.dumps(fields, separators=(",", ":")).encode().ljust(_JSON_BYTES)
        return b"%b\n%08x\n" % (text, crc32c(text))


def read_identity(disk: Disk, path: str) -> Identity | None:
    """Return None if the file is missing, unreadable or damaged."""
    with suppress(OSError, ValueError):
        text, checksum = read_file(disk, path).splitlines()
        if int(checksum, 16) == crc32c(text):
            fields = json.loads(text)
            origin, healed_at = Origin(*fields["origin"]), dict(fields["healed_at"])
            index, digest = fields.get("snapshot_request", (0, 0))
            ids, formats = (fields["member"], fields["cluster"]), dict(fields.get("formats", ()))
            former_urls = tuple(fields.get("former_urls", ()))
            request, evidence = (index, digest), Evidence.from_json(fields.get("evidence", {}))
            return Identity(*ids, origin, healed_at, request, formats, former_urls, evidence)
    return None


def write_identity(disk: Disk, path: str, encoded: bytes) -> None:
    """Replace the file; durable when this returns.  Blocks."""
    write_file(disk, path, f"{path}.tmp", [encoded])


def store_identity(disk: Disk, path: str, encoded: bytes) -> None:
    """Like `write_identity`, but also on a disk that has no space for a new file.

    Overwriting a single sector is atomic, too, and needs no space on most file systems.
    """
    try:
        write_identity(disk, path, encoded)
    except DiskFull:
        is_intact = read_identity(disk, path) is not None
        if not (is_intact and len(read_file(disk, path)) == len(encoded) == SECTOR_BYTES):
            raise
        with closing(disk.append(path, 0)) as file:
            file.write(encoded)
            file.datasync()
        disk.sync_directory(os.path.dirname(path))  # the failed attempt may have got to its rename


class IdentityFile:
    """The identity of a running member."""

    def __init__(
        self, identity: Identity, disk: Disk, path: str, executor: Executor, log: Log
    ) -> None:
        self.identity = identity
        self._disk = disk
        self._path = path
        self._executor = executor
        self._log = log
        # A member may have started on a full disk, without writing the file.
        self._saved = read_identity(disk, path) or Identity(0, 0)
        self._error = ""  # of the last attempt to save
        self._saving = trio.Lock()  # callers that arrive together share one write

    @property
    def is_saved(self) -> bool:
        return self.identity == self._saved

    async def save(self) -> None:
        """Try to make `identity` durable.  A failure is logged, and the monitor tries again.

        That suffices for the origin and the formats, which a member can learn again.  Callers that
        depend on a field being durable use `require_saved`.
        """
        async with self._saving:
            if not self.is_saved:
                await self._store(deepcopy(self.identity))

    async def _store(self, identity: Identity) -> None:
        try:
            with trio.CancelScope(shield=True):
                await self._executor.run(store_identity, self._disk, self._path, identity.encode())
        except OSError as error:
            if str(error) != self._error:
                self._log.warning("failed to save a file", path=self._path, error=str(error))
            self._error = str(error)
        else:
            self._saved, self._error = identity, ""

    async def require_saved(self, part: Callable[[Identity], object]) -> None:
        """Return when a part of `identity` is durable.

        Raises:
            Refused: the file cannot be written.
        """
        while part(self._saved) != part(self.identity):
            await self.save()
            if self._error:
                raise Refused(Status.UNAVAILABLE, f"cannot save {self._path}: {self._error}")
