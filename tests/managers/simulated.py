"""The driver that runs a scenario in the simulator."""

from contextlib import AbstractAsyncContextManager
from itertools import count
from pathlib import Path

from tests.managers.cluster import Cluster
from tests.managers.machines import Driver, Flags, Machine, command_line
from tests.managers.scenarios import Scenario
from tests.sim.cluster import Cluster as Simulation
from tests.sim.cluster import run_cluster, simple_settings
from tests.sim.damage.images import Image
from tests.sim.member import FaultyMember
from tests.sim.restores import restore_member
from tests.sim.simulation import first_error
from tests.sim.workloads.rpc import Connection
from trioetcd.server.config.node_settings import NodeSettings
from trioetcd.server.config.server import ServerConfig, load
from trioetcd.testing.trace import Trace


def simulate(scenario: Scenario, scheme: str, seed: int, trace: Trace | None = None) -> None:
    """Raises Violation, or the error with which a member has failed."""

    async def play(simulation: Simulation) -> None:
        simulation.observer.stop()  # it expects a single history
        await scenario(Cluster(_SimulatedDriver(simulation, scheme)))

    try:
        run_cluster(seed, play, lambda _: simple_settings(1), trace, boot=False)
    except ExceptionGroup as group:
        raise first_error(group) from None


class _SimulatedDriver(Driver):
    def __init__(self, simulation: Simulation, scheme: str) -> None:
        self._simulation = simulation
        self._scheme = scheme
        self._numbers = count(1)

    def new_machine(self) -> Machine:
        member = self._simulation.add(NodeSettings(name=f"h{next(self._numbers)}"))
        return _SimulatedMachine(self._simulation, member, self._scheme)


class _SimulatedMachine(Machine):
    def __init__(self, simulation: Simulation, member: FaultyMember, scheme: str) -> None:
        self.simulation = simulation
        self._ports = count(2380, 10)
        self.member = member
        member.may_exit_as_removed = True
        super().__init__(member.name, scheme)

    def new_address(self) -> str:
        return f"{self.member.name}:{next(self._ports)}"

    def _load(self, flags: Flags) -> ServerConfig:
        """Read the flags as `serve` does.  Fewer heartbeats save CPU time."""
        client_url = f"http://{self.member.address}"
        own = {"data_dir": "data", "advertise_client_urls": client_url, "heartbeat_interval": "200"}
        return load(command_line({**own, **flags}), {}, lambda path: Path(path).read_bytes())

    def spawn(self) -> None:
        # `serve` listens only at IP addresses, which simulated hosts do not have.
        flags = dict(self.flags)
        self.member.listen_urls = (flags.pop("listen_peer_urls"),)
        self.member.has_certificate = self.uses_certificate
        self.member.settings = self._load(flags).node
        self.member.boot()

    @property
    def is_running(self) -> bool:
        self.simulation.check()
        return self.member.is_up

    async def stop(self) -> None:
        if self.member.is_up:
            self.member.stop()
        await self.member.ended()

    async def kill(self) -> None:
        if self.member.is_up:
            self.member.kill()
        await self.member.ended()

    def wipe(self) -> None:
        self.member.replace_disk(self.member.settings)

    def copy_data(self, original: Machine) -> None:
        assert isinstance(original, _SimulatedMachine)
        Image.of(original.member).install(self.member)

    async def restore(self, snapshot: bytes, flags: Flags) -> None:
        shared = dict(flags)  # with `serve`
        shared.pop("mark_compacted", None)  # which a bump implies
        bump_revision = int(shared.pop("bump_revision")) if "bump_revision" in shared else None
        self.member.settings = self._load(shared).node
        await restore_member(self.member, snapshot, bump_revision)

    def connect(self) -> AbstractAsyncContextManager[Connection]:
        return self.simulation.connect(self.member)
