"""The table of setups.  A new value in `PROPERTIES` is paired with all values of the others."""

from itertools import combinations, product
from typing import NamedTuple

from packaging.version import Version

from tests.interop.processes import GO

ETCD_OF = {version: kind for kind, version in GO.items()}
PROPERTIES = {
    "server": ("trioetcd", "etcd", "mixed"),
    "version": ("3.4", "3.5", "3.6", "3.7"),
    "route": ("direct", "replica", "gateway", "proxy", "etcd_proxy", "grpc_only"),
    "transport": ("plain", "tls"),
    "user": ("nobody", "root", "writer", "reader"),  # the last two may use only one prefix
    "state": ("used", "compacted", "restored", "nospace"),
}


class Setup(NamedTuple):
    server: str
    version: str
    route: str
    transport: str
    user: str
    state: str

    def __str__(self) -> str:
        return "-".join(self)

    @property
    def is_possible(self) -> bool:
        if self.route == "replica":
            return self.server == "trioetcd" and Version(self.version) >= Version("3.6")
        if self.server == "trioetcd":
            return True
        if self.route == "grpc_only":  # these releases of etcd lack --listen-client-http-urls
            return False
        # Under NOSPACE, etcd before 3.6 can apply deletions without checking the permission.
        return self.version in ETCD_OF and (self.user, self.state) != ("reader", "nospace")

    @property
    def pairs(self) -> set[tuple[str, str]]:
        return set(combinations(self, 2))


def covering(first: list[Setup]) -> list[Setup]:
    """Extend a list until it has every possible pair, always by the setup with most new pairs."""
    every = map(Setup._make, product(*PROPERTIES.values()))
    possible = {setup: setup.pairs for setup in every if setup.is_possible}
    missing = set().union(*possible.values()).difference(*(setup.pairs for setup in first))
    chosen = list(first)
    while missing:
        chosen.append(max(possible, key=lambda setup: len(possible[setup] & missing)))
        missing -= chosen[-1].pairs
    return chosen


FIRST_SETUPS = [
    Setup("trioetcd", "3.5", "direct", "plain", "reader", "used"),
    Setup("mixed", "3.5", "proxy", "tls", "writer", "compacted"),
]
SETUPS = covering(FIRST_SETUPS)
