"""A simulated member with all the faults that the tests of trioetcd cause."""

import random
from contextlib import AbstractAsyncContextManager
from pathlib import Path

import trio

from tests.sim.disk_thread import DiskThread
from tests.sim.peer_port import start_listening_node
from tests.sim.process import PausableProcess, current_process
from tests.sim.real_storage import MirroredDisk, MountedLMDB
from trioetcd.actors.backend.buckets import CONSISTENT_INDEX, KEY, META
from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.backend.lmdb_files import has_database
from trioetcd.actors.kernel import describe
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.node.running_node import RunningNode
from trioetcd.server.node.seams import Seams
from trioetcd.server.storage.data_directory import Databases
from trioetcd.testing.disk import SimulatedDisk
from trioetcd.testing.machine import Mount
from trioetcd.testing.member import Environment, Member
from trioetcd.testing.trace import TraceLog

BUSY = 0.2  # of a busy member's turns take time
DISK_ERRORS = ("input/output error", "no space left")


class FaultyMember(Member):
    """A member whose disk fails or hangs, whose process pauses, and which can be replaced."""

    _process: PausableProcess
    database_thread: DiskThread  # of the latest boot

    def __init__(
        self,
        environment: Environment,
        settings: NodeSettings,
        rng: random.Random,
        directory: Path | None = None,
    ) -> None:
        """With a `directory` it uses real files and LMDB there."""
        self._directory = directory
        self._lmdb: MountedLMDB | None = None
        self.next_boot_loses_power_after: int | None = None  # operations on the disk
        self.may_exit_on_disk_errors = False  # if it names the error
        self.may_exit_as_removed = False
        self.listen_urls: tuple[str, ...] = ()  # for peers; by default those that it advertises
        self.has_certificate = False  # for peers
        self.sync_seconds = 0.0
        self.power_losses = 0
        self.logs_lost = 0  # how often a fault has replaced or damaged its log
        self.flipped_bits = 0
        self.altered_as: int | None = None  # its member ID at the last call of `alter_rows`
        self._errors_at_boot = 0
        self._nodes: list[RunningNode] = []  # of all boots that have served
        super().__init__(environment, settings, rng)
        self.turn_seconds = 0.0  # that its event loop is busy, on average, when a task is woken

    @property
    def is_intact(self) -> bool:
        """Whether it serves, and knows of no damage to its log or its database."""
        return self.node is not None and not self.node.parts.gate.damage

    @property
    def is_current(self) -> bool:
        """Whether the calling task belongs to this member, and the member has not been killed."""
        return current_process.get(None) is self._process and not self._process.has_ended

    @property
    def is_paused(self) -> bool:
        return self._process.is_paused

    @property
    def recoveries(self) -> int:
        """How often it has recovered its log or its database."""
        return sum(node.parts.healer.healings + node.parts.repair.repairs for node in self._nodes)

    def has_stored(self, index: int) -> bool:
        """Whether it serves, and its database would have this entry after a power loss."""
        stored = self.is_intact and self.node.parts.rows.engine.get(META, CONSISTENT_INDEX)
        return int.from_bytes(stored or b"") >= index

    async def resumed(self) -> None:
        await self._process.resumed()

    def boot(self) -> None:
        self._errors_at_boot = self.disk.errors
        super().boot()

    def lose_power(self) -> None:
        self.power_losses += 1
        super().lose_power()

    def is_explained(self, error: Exception) -> bool:
        if self.may_exit_as_removed and "permanently removed" in describe(error):
            return True
        may_exit = self.may_exit_on_disk_errors and self.disk.errors > self._errors_at_boot
        names_cause = any(words in describe(error).lower() for words in DISK_ERRORS)
        return (may_exit and names_cause) or super().is_explained(error)

    def _tell(self) -> None:
        if self.node is not None:
            self._nodes.append(self.node)
        super()._tell()

    def _start_node(
        self, seams: Seams, databases: Databases, log: TraceLog
    ) -> AbstractAsyncContextManager[RunningNode]:
        if not (self.listen_urls or self.has_certificate):
            return super()._start_node(seams, databases, log)
        return start_listening_node(
            self.settings,
            seams,
            databases,
            log,
            listen_urls=self.listen_urls or self.settings.peer_urls,
            has_certificate=self.has_certificate,
        )

    def new_process(self) -> PausableProcess:
        return PausableProcess(self._turn_seconds)

    def new_executor(self, mount: Mount) -> DiskThread:
        return DiskThread(self._rng, mount, self._process)

    def new_database_executor(self, mount: Mount) -> DiskThread:
        self.database_thread = self.new_executor(mount)
        return self.database_thread

    def new_disk(self) -> SimulatedDisk:
        if self._directory is None:
            return super().new_disk()
        self.close_database()
        return MirroredDisk(self._rng, self._directory)

    def open_engine(self, mount: Mount, directory: Path) -> Engine:
        mount.sync_seconds = self.sync_seconds
        if self.next_boot_loses_power_after is not None:
            mount.operations_left = self.next_boot_loses_power_after
            self.next_boot_loses_power_after = None
        if not isinstance(self.disk, MirroredDisk):
            return super().open_engine(mount, directory)
        self.close_database()
        self._lmdb = MountedLMDB(mount, Path(self.disk.real_path(directory)))
        return self._lmdb

    def has_database(self, directory: Path) -> bool:
        if isinstance(self.disk, MirroredDisk):
            return has_database(Path(self.disk.real_path(directory)))
        return super().has_database(directory)

    def close_database(self) -> None:
        """Close LMDB, which a boot that failed may have left open."""
        if self._lmdb is not None:
            self._lmdb.close()

    def replace_disk(self, settings: NodeSettings) -> None:
        """Replace it by a member with an empty disk, which is to be booted."""
        assert not self.is_up
        self.settings = settings
        self.logs_lost += 1
        self.disk = self.new_disk()
        self._engine = None

    def lose_power_after(self, operations: int) -> None:
        """Lose power after this many more operations on the disk, wherever that is."""
        if self._mount is not None:
            self._mount.operations_left = operations

    def flip_bit(self, bucket: str) -> bool:
        """Damage a row of its database, which is in memory; returns False if there is none."""
        self._note(f"has a flipped bit in bucket {bucket}")
        self.flipped_bits += 1
        return self._engine is not None and self._engine.flip_bit(bucket, self._rng)

    def alter_rows(self) -> None:
        """Flip the last bit of about half of its keys' rows, which leaves them parsable."""
        self._note("has altered rows")
        self.altered_as = self.node.member_id
        self.flipped_bits += 1
        rows = self._engine._buckets[KEY]
        for key, row in list(rows.items()):
            if row and self._rng.random() < 0.5:
                rows[key] = row[:-1] + bytes([row[-1] ^ 1])

    def pause(self, seconds: float) -> None:
        """Pause the process as SIGSTOP does: connections stay, and what is sent to it waits."""
        self._note(f"is paused for {seconds:.3f} s")
        self._process.pause(seconds)

    def hang_disk(self, seconds: float) -> None:
        """Let no sync return for so long."""
        if self._mount is not None and not self._mount.is_gone:
            self._note(f"has a disk that hangs for {seconds:.3f} s")
            self._mount.hangs_until = trio.current_time() + seconds

    def hang_database(self, seconds: float) -> None:
        """Let no commit of the database return for so long, while the log's disk works."""
        self._note(f"has a database disk that hangs for {seconds:.3f} s")
        self.database_thread.hangs_until = trio.current_time() + seconds

    def slow_disk(self, sync_seconds: float) -> None:
        """Let each sync take so long."""
        self.sync_seconds = sync_seconds
        if self._mount is not None:
            self._note(f"has a disk that takes {sync_seconds:.3f} s")
            self._mount.sync_seconds = sync_seconds

    async def repair(self) -> None:
        """Take back faults that have not struck; wait for the end of one that has, or of a stop."""
        if self._mount is not None:
            self._mount.operations_left = None
            self._mount.sync_seconds = self.sync_seconds = 0.0
            await trio.sleep_until(self._mount.hangs_until)
        await self._process.resumed()
        if self.may_fail or self._leave.is_set() or self._scope.cancel_called:
            await self.ended()
        if not self.is_up:
            self.boot()

    def _turn_seconds(self) -> float:
        """Mostly none, so that what follows from one event is not always cut apart."""
        if not self.turn_seconds or self._rng.random() >= BUSY:
            return 0.0
        return self._rng.expovariate(BUSY / self.turn_seconds)
