"""Simulated DNS, whose lookups can be slow and whose answers can be out of date.

The address of a host is its name, followed by one `'` for each time that it has moved.
"""

from collections.abc import Iterable

import trio

MOVED = "'"


class SimulatedDNS:
    """The addresses of all hosts, and what each host's resolver answers."""

    def __init__(self) -> None:
        self.delays: dict[str, float] = {}  # seconds that a lookup takes, by the host that asks
        self.slow_lookups = 0
        self.stale_answers = 0
        self._addresses: dict[str, str] = {}  # of the hosts that have moved
        self._stale: dict[tuple[str, str], str] = {}  # by the host that asks, and the name

    def move(self, name: str, *, stale_for: Iterable[str] = ()) -> None:
        """Give a host a new address.  The hosts in `stale_for` get the old one until `refresh`."""
        old = self._address_of(name)
        self._addresses[name] = old + MOVED
        for source in stale_for:
            self._stale.setdefault((source, name), old)

    def refresh(self, source: str, name: str) -> None:
        self._stale.pop((source, name), None)

    def is_stale(self, source: str, name: str) -> bool:
        return (source, name) in self._stale

    def calm(self) -> None:
        """Make all further lookups fast and correct."""
        self.delays.clear()
        self._stale.clear()

    async def look_up(self, source: str, name: str) -> str:
        """Return the address that the host `source` gets for a name."""
        if delay := self.delays.get(source):
            self.slow_lookups += 1
            await trio.sleep(delay)
        self.stale_answers += self.is_stale(source, name)
        return self._stale.get((source, name), self._address_of(name))

    def host_at(self, address: str) -> str | None:
        """The name of the host with this address; None if the host has moved away."""
        name = address.rstrip(MOVED)
        return name if self._address_of(name) == address else None

    def _address_of(self, name: str) -> str:
        return self._addresses.get(name, name)
