"""The table's rows.  Each fault strikes the victim during a block, and is repaired after it."""

from __future__ import annotations

import fcntl
import os
import signal
import struct
import subprocess
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import NamedTuple

import trio

from tests.system.observed.site import CERTIFICATE_DAYS, HEALTHY, VICTIM, Needs, Site, new_authority
from tests.system.proxy import CUT, LOST, Rule
from tests.system.volumes import fill

EXT4_IOC_SHUTDOWN, FLUSH_JOURNAL = 0x8004587D, 1
LAST_SECONDS = 3  # of a certificate that is about to expire
OUTGOING, INCOMING = [(VICTIM, one) for one in HEALTHY], [(one, VICTIM) for one in HEALTHY]


class Fault(NamedTuple):
    strike: Callable[[Site], AbstractAsyncContextManager[None]]
    finding: str  # a pattern for what `doctor` and the page say
    alert: str  # a pattern for the name of the alert
    needs: Needs = Needs.NOTHING
    may_serve: bool = False  # whether the victim may still count towards a majority


def run(*command: object) -> None:
    """Blocks, so that a repair also happens in a cancelled test."""
    subprocess.run(list(map(str, command)), check=True)


@asynccontextmanager
async def hung_disk(site: Site) -> AsyncIterator[None]:
    assert site.volume.is_mount()
    run("fsfreeze", "--freeze", site.volume)
    try:
        yield
    finally:
        run("fsfreeze", "--unfreeze", site.volume)


@asynccontextmanager
async def full_disk(site: Site) -> AsyncIterator[None]:
    assert site.volume.is_mount()
    await trio.to_thread.run_sync(fill, site.volume)
    yield
    (site.volume / "filler").unlink()


@asynccontextmanager
async def failing_disk(site: Site) -> AsyncIterator[None]:
    """Every write fails with EIO until the file system is mounted again."""
    assert site.volume.is_mount()
    descriptor = os.open(site.volume, os.O_RDONLY)
    try:
        fcntl.ioctl(descriptor, EXT4_IOC_SHUTDOWN, struct.pack("I", FLUSH_JOURNAL))
    finally:
        os.close(descriptor)
    yield
    await site.victim.end()
    run("umount", site.volume)
    run("mount", "-o", "loop", site.volume.with_name("image"), site.volume)
    site.victim.start()


@asynccontextmanager
async def frozen(site: Site) -> AsyncIterator[None]:
    site.victim.send(signal.SIGSTOP)
    yield
    site.victim.send(signal.SIGCONT)


@asynccontextmanager
async def partition(pairs: list[tuple[str, str]], rule: Rule, site: Site) -> AsyncIterator[None]:
    site.cluster.network.set(pairs, rule)
    yield
    site.cluster.network.heal()


@asynccontextmanager
async def expired_certificate(port: str, site: Site) -> AsyncIterator[None]:
    site.certify(site.victim, port, site.ca, CERTIFICATE_DAYS - LAST_SECONDS / 86400)
    await trio.sleep(LAST_SECONDS + 1)
    yield
    site.certify(site.victim, port, site.ca)


@asynccontextmanager
async def refused_certificate(site: Site) -> AsyncIterator[None]:
    await site.victim.end()
    site.certify(site.victim, "peer", new_authority())
    site.victim.start()
    yield
    site.certify(site.victim, "peer", site.ca)


@asynccontextmanager
async def refused_data(site: Site) -> AsyncIterator[None]:
    """The victim is bootstrapped as a cluster of its own, at its usual URLs."""
    victim, usual = site.victim, site.victim.flags
    victim.flags = ["--data-dir=other", f"--initial-cluster={VICTIM}={victim.peer_url}"]
    victim.flags.append("--initial-cluster-token=other")
    async with partition(INCOMING, CUT, site):  # or the others' calls would stop the bootstrap
        for _ in range(3):  # each start raises its term, beyond that of the others
            await victim.end()
            victim.start()
            await site.cluster.leader([victim])
    yield
    await victim.end()
    victim.flags = usual
    victim.start()


@asynccontextmanager
async def stopped_backup(site: Site) -> AsyncIterator[None]:
    mount = site.victim.home / "mount"
    kept = mount.rename(mount.with_name("unmounted"))
    mount.touch()
    yield
    kept.replace(mount)


_HUNG = hung_disk, "has a disk that hangs", "DiskStalled"
_APART = "knows of no leader|does not serve|cannot reach", "NoLeader|Unreachable"
_EXPIRED = "expired", "CertificateExpiring", Needs.TLS
FAULTS = {
    "hung disk": Fault(*_HUNG, Needs.VOLUME),
    "hung database disk": Fault(*_HUNG, Needs.VOLUME | Needs.LOG_ELSEWHERE),
    "hung disk with users": Fault(*_HUNG, Needs.VOLUME | Needs.USERS),
    "full disk": Fault(full_disk, "disk", "MemberDiskFull", Needs.VOLUME),
    "failing disk": Fault(failing_disk, "does not answer", "DiskStalled|MemberDown", Needs.VOLUME),
    "frozen process": Fault(frozen, "does not answer", "MemberDown"),
    "closed connections": Fault(partial(partition, OUTGOING + INCOMING, CUT), *_APART),
    "lost both ways": Fault(partial(partition, OUTGOING + INCOMING, LOST), *_APART),
    "lost outgoing": Fault(partial(partition, OUTGOING, LOST), *_APART),
    "lost incoming": Fault(partial(partition, INCOMING, LOST), *_APART),
    "expired client port": Fault(partial(expired_certificate, "client"), *_EXPIRED),
    "expired peer port": Fault(partial(expired_certificate, "peer"), *_EXPIRED, may_serve=True),
    "refused certificate": Fault(
        refused_certificate, "no leader|does not", "Unreachable", Needs.TLS
    ),
    "refused data": Fault(refused_data, "is not in this cluster", "Unreachable"),
    "stopped backup": Fault(stopped_backup, "backup", "Backup", Needs.BACKUP, may_serve=True),
}
