"""The interface between the scenarios and a driver: machines that run a server with given flags.

Flags are keyword arguments, such as `initial_cluster_state="existing"`.  A scenario gives the flags
that concern a member's identity and its peers, and leaves out those that its manager leaves out.
The driver adds the data directory, the client URLs and the certificates.
"""

from abc import ABC, abstractmethod
from collections.abc import Mapping
from contextlib import AbstractAsyncContextManager

from tests.sim.workloads.rpc import Connection

type Flags = Mapping[str, str]


class Machine(ABC):
    """A machine with an address and a data directory."""

    def __init__(self, name: str, scheme: str) -> None:
        self.name = name  # of its member
        self.scheme = scheme  # of its peer URL
        self.has_certificate = False  # even if it listens at an `http` URL
        self.address = self.new_address()
        self.flags: Flags = {}  # of its latest startup

    @property
    def url(self) -> str:
        return f"{self.scheme}://{self.address}"

    def start(self, **flags: str) -> None:
        """Start the server, by default with this machine's name and listening at its URL."""
        self.flags = {"name": self.name, "listen_peer_urls": self.url} | flags
        self.spawn()

    async def restart(self, **flags: str) -> None:
        await self.stop()
        self.start(**flags)

    @property
    def uses_certificate(self) -> bool:
        return self.has_certificate or self.flags["listen_peer_urls"].startswith("https:")

    @abstractmethod
    def new_address(self) -> str:
        """Return a `HOST:PORT` of this machine that no member list has."""

    @abstractmethod
    def spawn(self) -> None:
        """Start the server with `flags`, without waiting for it."""

    @property
    @abstractmethod
    def is_running(self) -> bool: ...

    @abstractmethod
    async def stop(self) -> None:
        """Send SIGTERM if the server runs, and wait until it has exited."""

    @abstractmethod
    async def kill(self) -> None:
        """Like `stop`, with SIGKILL."""

    @abstractmethod
    def wipe(self) -> None:
        """Delete the data directory."""

    @abstractmethod
    def copy_data(self, original: Machine) -> None:
        """Copy the data directory of a stopped machine."""

    @abstractmethod
    async def restore(self, snapshot: bytes, flags: Flags) -> None:
        """Replace the data directory by running `snapshot restore`."""

    @abstractmethod
    def connect(self) -> AbstractAsyncContextManager[Connection]:
        """Connect to the client port."""


class Driver(ABC):
    """Makes the machines of one scenario."""

    @abstractmethod
    def new_machine(self) -> Machine: ...


def command_line(flags: Flags) -> list[str]:
    return [f"--{name.replace('_', '-')}={value}" for name, value in flags.items()]


def listing(*machines: Machine) -> str:
    """The value of `--initial-cluster` for these machines."""
    return ",".join(f"{machine.name}={machine.url}" for machine in machines)
