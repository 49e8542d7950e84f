"""Imitates on one machine the network and the disks of a deployed cluster.

A relay between the members adds the round trip, and strace delays each sync.  Clients reach all
members without a delay, like programs that use the member in their own zone.
"""

import shutil
import subprocess
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

RELAY_SOURCE = Path(__file__).with_name("relay.c")


@dataclass(frozen=True)
class Deployment:
    """The time that is added to a round trip between members and to a sync, in milliseconds."""

    name: str
    round_trip: float = 0
    sync_delay: float = 0

    def __str__(self) -> str:
        return f"{self.name} (round trip {self.round_trip:g} ms, sync delay {self.sync_delay:g} ms)"


LOOPBACK = Deployment("loopback")
DEPLOYMENTS = {
    one.name: one for one in (Deployment("zones", 2, 2), Deployment("regions", 30, 2), LOOPBACK)
}


def delaying_syncs(milliseconds: float) -> list[str]:
    """The start of a command whose syncs take longer.  The command keeps its process id."""
    if not shutil.which("strace"):
        raise SystemExit("install strace, which delays the syncs")
    delay = f"-einject=fsync,fdatasync:delay_enter={round(1000 * milliseconds)}"
    return ["strace", "-Dfqq", "--seccomp-bpf", "-o/dev/null", "-etrace=fsync,fdatasync", delay]


@contextmanager
def relaying(routes: Mapping[int, int], round_trip: float, directory: Path) -> Iterator[None]:
    """Relay connections from each port to its target, with a round trip in milliseconds."""
    if not shutil.which("cc"):
        raise SystemExit("install a C compiler, which builds the relay")
    program = directory / "relay"
    subprocess.run(["cc", "-O2", "-o", program, RELAY_SOURCE], check=True)
    one_way = round(1000 * round_trip / 2)
    command = [str(program), str(one_way), *(f"{port}:{to}" for port, to in routes.items())]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as relay:
        try:
            assert relay.stdout is not None
            if not relay.stdout.readline():
                raise SystemExit("the relay did not start")
            yield
        finally:
            relay.kill()
