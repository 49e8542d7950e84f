"""A whole member on a simulated machine, which can be killed, lose power and boot again.

The disk and the committed database outlive a boot.  Each boot gets a new `Process`, and a new
`Mount`, through which it reaches the disk.  A kill or a power failure makes that mount *gone* at
once, so the boot's tasks cannot change the disk while Trio is still cancelling them.

A member that exits by itself has a bug, unless a fault of the test explains the exit.  `failure`
keeps an unexplained error.  The methods `new_…` are for subclasses that simulate more.
"""

import random
from collections.abc import Sequence
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

import trio

from trioetcd.actors.backend.engine import Engine
from trioetcd.actors.kernel import Executor, InlineExecutor, TimedExecutor
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.errors import StartError
from trioetcd.server.node.ports import Answers, PeerTLS, make_port
from trioetcd.server.node.running_node import RunningNode
from trioetcd.server.node.seams import Seams
from trioetcd.server.startup.start import may_start_again, start_node
from trioetcd.server.storage.data_directory import Databases
from trioetcd.testing.disk import SimulatedDisk
from trioetcd.testing.machine import Mount, Process, SimulatedEngine, SlowExecutor
from trioetcd.testing.network import SimulatedNetwork
from trioetcd.testing.trace import Trace, TraceLog
from trioetcd.wire.http2.limits import KeepAlive, Limits
from trioetcd.wire.net.network import Address

if TYPE_CHECKING:
    from trioetcd.actors.backup.archive import Archive

CLIENT_PORT = 2379
EPOCH_SECONDS = 1_700_000_000.0  # what the wall clock shows at first
SYNC_SECONDS = 0.001  # half of what an fsync takes on average


@dataclass(frozen=True)
class Environment:
    """What all members share."""

    nursery: trio.Nursery
    network: SimulatedNetwork
    trace: Trace


class Member:
    """A member with its disk, which outlives the boots.

    Invariant: at most one boot has power.
    """

    backup: tuple[Archive, Executor] | None = None  # for the next boot; see `Seams`

    def __init__(
        self, environment: Environment, settings: NodeSettings, rng: random.Random
    ) -> None:
        self.name = settings.name
        self.settings = settings
        self.node: RunningNode | None = None  # while it serves
        self._rng = rng
        self.disk = self.new_disk()
        self.may_fail = False  # a fault of its disk may end it, which is no failure
        self.has_battery = rng.random() < 0.5  # else its wall clock is reset at every boot
        self.boots = 0
        self.failure: BaseException | None = None  # an error that no fault explains
        self.last_error: Exception | None = None  # that ended the last boot, explained or not
        self._environment = environment
        self._engine: SimulatedEngine | None = None
        self._served_from: SimulatedDisk | None = None  # the disk with which it has last served
        self._mount: Mount | None = None
        self._process = self.new_process()
        self._scope = trio.CancelScope()  # of the latest boot
        self._leave = trio.Event()  # asks that boot to stop in order
        self._ended = trio.Event()
        self._ended.set()
        self.changed = trio.Event()  # replaced whenever `node` changes

    def new_process(self) -> Process:
        """Return the process of the next boot."""
        return Process()

    def new_disk(self) -> SimulatedDisk:
        """Return an empty disk."""
        return SimulatedDisk(self._rng)

    def new_executor(self, mount: Mount) -> TimedExecutor:
        """Return a thread for the disk work of one boot."""
        return SlowExecutor(self._rng, SYNC_SECONDS, mount, self._process)

    def new_database_executor(self, mount: Mount) -> Executor:
        """Return the thread that commits the database."""
        return self.new_executor(mount)

    def is_explained(self, error: Exception) -> bool:
        """Whether a fault explains the error with which the member has exited."""
        is_joining = self.settings.joins or self.settings.join  # a fault may hit the one it asks
        is_refused = isinstance(error, StartError) and self._served_from is not self.disk
        return self.may_fail or bool(is_joining and is_refused)

    def has_database(self, directory: Path) -> bool:
        return self._engine is not None

    def open_engine(self, mount: Mount, directory: Path) -> Engine:
        """Open the database for one boot."""
        self._engine = SimulatedEngine(mount, self._engine)
        return self._engine

    @property
    def address(self) -> Address:
        return Address(self.name, CLIENT_PORT)

    @property
    def is_up(self) -> bool:
        return not self._ended.is_set()

    # -- Starts and ends

    def boot(self) -> None:
        assert not self.is_up
        self._scope, self._leave, self._ended = trio.CancelScope(), trio.Event(), trio.Event()
        self.boots, self.last_error = self.boots + 1, None
        self._note("boots")
        self._environment.network.power_on(self.name)
        self._environment.nursery.start_soon(self._run)

    def lose_power(self) -> None:
        """Lose what was not synced, or some of it; connections fall silent."""
        self._note("loses power")
        self._environment.network.power_off(self.name)
        self.disk.crash()
        self._down()

    def kill(self) -> None:
        """End as by SIGKILL: what was written stays, and connections are closed."""
        self._note("is killed")
        self._environment.network.kill(self.name)
        self.disk.kill()
        self._down()

    def stop(self) -> None:
        """End as by SIGTERM; a member that does not serve yet has nothing to finish."""
        self._note("is told to stop")
        self._leave.set()
        if self.node is None:
            self._scope.cancel()

    async def ended(self) -> None:
        await self._ended.wait()

    # -- A boot

    def _down(self) -> None:
        self.node = None
        self._process.end()
        self._scope.cancel()
        self._tell()

    def _tell(self) -> None:
        self.changed.set()
        self.changed = trio.Event()

    def _note(self, what: str) -> None:
        self._environment.trace.note(self.name, what)

    async def _run(self) -> None:
        self._process = self.new_process()
        mount = self._mount = Mount(self.disk, self.lose_power, self._process)
        try:
            with self._scope:
                while True:
                    with may_start_again():  # swallows a member's request to start over
                        await self._serve(mount)
                        break
                    self.node = None
        except Exception as error:
            self.last_error = error
            self._note(f"ended: {_reason(error)}")
            if not (mount.is_gone or self.is_explained(error)):
                self.failure = error
        self.node = None
        self._process.end()
        if not mount.is_gone:
            self._environment.network.kill(self.name)
            if self.may_fail:  # after a failed sync the unsynced part is uncertain
                self.disk.crash()
                self.may_fail = self.disk.fail_next_sync = False
            else:
                self.disk.kill()
        self._note("is down")
        self._ended.set()
        self._tell()

    async def _serve(self, mount: Mount) -> None:
        self._process.enter()
        network = self._environment.network.host(self.name)
        log = TraceLog(self._environment.trace, self.name)
        clock = trio.current_time
        clock_reset_at = 0.0 if self.has_battery else clock()
        seams = Seams(
            network=network,
            peer_tls=None,
            disk=mount,
            wal_executor=self.new_executor(mount),
            backend_executor=self.new_database_executor(mount),
            password_executor=InlineExecutor(),
            rng=self._rng,
            secrets=self._rng,
            unix_seconds=lambda: EPOCH_SECONDS + clock() - clock_reset_at,
            backup=self.backup,
            file_executor=self.new_executor(mount),
        )
        databases = Databases(partial(self.open_engine, mount), self.has_database)
        async with self._start_node(seams, databases, log) as node:
            answers = Answers(
                node.registry,
                node.web.handle,
                Limits(),
                KeepAlive(),
                seams.unix_seconds,
                roster=node.services.roster,
            )
            port = make_port(await network.listen(self.address), answers, None, log)
            node.transport.start("client-port", [port])
            if not mount.is_gone:
                self.node, self._served_from = node, self.disk
                self._note("serves")
                self._tell()
            await self._leave.wait()

    def _start_node(
        self, seams: Seams, databases: Databases, log: TraceLog
    ) -> AbstractAsyncContextManager[RunningNode]:
        return start_node(self.settings, seams, databases, log=log, tls=PeerTLS())


def find_leader(members: Sequence[Member]) -> Member | None:
    """Return the leader that a majority of the members follows, if there is one."""
    serving = [(member, member.node) for member in members if member.node is not None]
    followed = [node.parts.raft.status.leader for _, node in serving]
    for member, node in serving:
        is_followed = 2 * followed.count(node.member_id) > len(members)
        if is_followed and node.parts.raft.status.is_leader:
            return member
    return None


def _reason(error: BaseException) -> str:
    """The first error inside a group, on one line."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return f"{type(error).__name__}: {error}"
