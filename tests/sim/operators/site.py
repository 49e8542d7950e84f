"""One cluster as its operator sees it: machines, commands, and the writes that were acknowledged.

This is the model against which the members are judged.  It shares no code with their rules.
"""

from dataclasses import dataclass, field, replace
from typing import Any, NamedTuple

import trio

from tests.sim.checks.violations import Disturbance, LostWrite, Stall, UnrequestedWrite
from tests.sim.cluster import Cluster
from tests.sim.damage.images import Image
from tests.sim.member import FaultyMember
from trioetcd.wire.errors import EtcdError, UnhealthyCluster

CALL_SECONDS = 3.0
RETRY_SECONDS = 0.5
RECOVERY_SECONDS = 30.0  # after a procedure, until every member serves
WATCH_SECONDS = 1.0  # between the writes to a cluster that is left alone


@dataclass(eq=False)
class Machine:
    """A member's machine, and what the operator knows of its entry in the member list."""

    member: FaultyMember
    listed_url: str
    id: int = 0
    is_voter: bool = True
    next_url: str = ""  # that its settings will have after the next restart

    @property
    def url(self) -> str:
        """The peer URL at which it listens.  Its settings may advertise another one."""
        return (self.member.listen_urls or self.member.settings.peer_urls)[0]

    @property
    def scheme(self) -> str:
        return self.listed_url.partition(":")[0]

    @property
    def is_at_listed_url(self) -> bool:
        return self.url == self.listed_url and f"//{self.member.name}:" in self.url

    def advertise(self, url: str) -> None:
        """Change `--initial-advertise-peer-urls` alone, for the next startup."""
        self.member.listen_urls = () if url == self.url else (self.url,)
        self.configure(peer_urls=(url,))

    def configure(self, **settings: Any) -> None:
        self.member.settings = replace(self.member.settings, **settings)

    def start(self) -> None:
        if self.next_url and self.member.listen_urls:
            self.member.listen_urls = (self.next_url,)
        elif self.next_url:
            self.configure(peer_urls=(self.next_url,))
        self.next_url = ""
        self.member.boot()

    async def stop(self, *, gracefully: bool = True) -> None:
        if self.member.is_up:
            self.member.stop() if gracefully else self.member.kill()
        await self.member.ended()


class VolumeCopy(NamedTuple):
    """A copy of a machine's volume, with what its cluster had at that time."""

    machine: Machine
    image: Image
    listed_url: str
    acknowledged: frozenset[bytes]


@dataclass(eq=False)
class Site:
    name: str
    cluster: Cluster  # the simulation, which all sites share
    machines: list[Machine]
    acknowledged: set[bytes] = field(default_factory=set)
    attempted: set[bytes] = field(default_factory=set)
    retired: list[Machine] = field(default_factory=list)  # former members, which have their data
    before_growth: VolumeCopy | None = None  # from the last time that it had a single member

    @property
    def voters(self) -> list[Machine]:
        return [machine for machine in self.machines if machine.is_voter]

    def copy(self, name: str, machines: list[Machine]) -> Site:
        return Site(name, self.cluster, machines, set(self.acknowledged), set(self.attempted))

    # -- Calls

    async def call(self, machine: Machine, method: str, **fields: Any) -> Any:
        """Return the response, or the error."""
        with trio.move_on_after(CALL_SECONDS):
            async with self.cluster.connect(machine.member) as connection:
                try:
                    return await connection.call(method, **fields)
                except EtcdError as error:
                    return error
        return TimeoutError("no response")

    async def command(self, method: str, *, through: Machine | None = None, **fields: Any) -> Any:
        """Change the members, by default through any running voter.  Returns errors, too."""
        running = [one for one in self.voters if one.member.is_up]
        through = through or self.cluster.rng.choice(running)
        await self.require_write(through)
        for _ in range(int(RECOVERY_SECONDS)):
            result = await self.call(through, f"Cluster/{method}", **fields)
            if not isinstance(result, UnhealthyCluster):
                break
            await trio.sleep(1)
        outcome = result if isinstance(result, Exception) else "accepted"
        self.cluster.trace.note(self.name, f"{method} {fields}: {outcome}")
        return result

    async def require(self, method: str, **fields: Any) -> Any:
        """Like `command`, for one that etcd accepts and that no safeguard may refuse."""
        result = await self.command(method, **fields)
        if isinstance(result, Exception):
            raise Stall(f"{self.name} refuses {method}: {result}")
        return result

    async def _write(self, machine: Machine) -> Exception | None:
        key = f"{self.name}/{len(self.attempted)}".encode()
        self.attempted.add(key)
        result = await self.call(machine, "KV/Put", key=key)
        if isinstance(result, Exception):
            return result
        self.acknowledged.add(key)
        return None

    async def keep_writing(self, machine: Machine) -> None:
        while True:
            await self._write(machine)
            await trio.sleep(RETRY_SECONDS)

    # -- Checks

    async def require_write(self, machine: Machine) -> None:
        deadline = trio.current_time() + RECOVERY_SECONDS
        while error := await self._write(machine):
            if trio.current_time() > deadline:
                why = machine.member.last_error or error
                raise Stall(f"{machine.member.name} of {self.name} accepts no write: {why}")
            await trio.sleep(RETRY_SECONDS)

    async def try_write(self, machine: Machine) -> None:
        """A member may refuse the write.  If it accepts it, it must have all earlier ones."""
        if await self._write(machine) is None:
            problem = await self._compare_keys(machine)
            if isinstance(problem, LostWrite):
                raise problem

    async def check(self) -> None:
        """All members must serve, with the keys of this site and no others."""
        for machine in self.voters:
            await self.require_write(machine)
        for machine in self.machines:
            deadline = trio.current_time() + RECOVERY_SECONDS
            while problem := await self._compare_keys(machine):
                if trio.current_time() > deadline:
                    raise problem
                await trio.sleep(RETRY_SECONDS)

    async def _compare_keys(self, machine: Machine) -> Exception | None:
        who = f"{machine.member.name} of {self.name}"
        found = await self.call(machine, "KV/Range", key=b"\0", range_end=b"\0", serializable=True)
        if isinstance(found, Exception):
            return Stall(f"{who} serves no reads: {machine.member.last_error or found}")
        machine.id, keys = found.header.member_id, {kv.key for kv in found.kvs}
        if foreign := keys - self.attempted:
            raise UnrequestedWrite(f"{who} has keys of another cluster: {sorted(foreign)}")
        missing = self.acknowledged - keys
        return LostWrite(f"{who} lacks {sorted(missing)}") if missing else None

    async def watch(self) -> None:
        """Until cancelled, no write may fail, and no member may exit, recover or change terms."""
        before = {machine: _condition(machine.member) for machine in self.machines}
        while True:
            for machine, condition in before.items():
                if (now := _condition(machine.member)) != condition:
                    who = f"{machine.member.name} of {self.name}"
                    raise Disturbance(f"{who} was left alone, but went from {condition} to {now}")
            if error := await self._write(self.cluster.rng.choice(self.voters)):
                raise Disturbance(f"{self.name} was left alone, but refuses a write: {error}")
            await trio.sleep(WATCH_SECONDS)


def _condition(member: FaultyMember) -> str:
    if member.node is None:
        return f"down ({member.last_error})"
    parts = member.node.parts
    return parts.gate.damage or f"term {parts.core.term} after {member.recoveries} recoveries"
