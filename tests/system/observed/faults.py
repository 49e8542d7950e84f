"""The table's rows.  Each fault strikes the victim during a block, and is repaired after it."""

import fcntl
import os
import signal
import struct
import subprocess
import sys
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from functools import partial
from typing import NamedTuple

import trio

from tests.system.observed.site import CERTIFICATE_DAYS, HEALTHY, VICTIM, Needs, Site, new_authority
from tests.system.proxy import CUT, LOST, Rule
from tests.system.volumes import fill

EXT4_IOC_SHUTDOWN, FLUSH_JOURNAL = 0x8004587D, 1
LAST_SECONDS = 3  # of a certificate that is about to expire
OLD_ENTRIES = 100
IDLE_SECONDS = 12  # after which the hurried rule about stuck members would fire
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


async def restore(site: Site, restored: Sequence[str], listed: Sequence[str]) -> None:
    """Restart members from a snapshot, in a cluster of the `listed` ones.  Their data stay."""
    snapshot, members = site.cluster.home / "snapshot.db", site.cluster.members
    assert (await site.ctl(f"snapshot save {snapshot}", HEALTHY[0])).status == 0
    initial = ",".join(f"{name}={members[name].peer_url}" for name in listed)
    for one in map(members.__getitem__, restored):
        await one.end()
        flags = [f"--name={one.name}", f"--initial-advertise-peer-urls={one.peer_url}"]
        flags += [f"--initial-cluster={initial}", f"--data-dir={one.home / 'restored'}"]
        tool = [sys.executable, "-m", "trioetcd", "util", "snapshot", "restore", str(snapshot)]
        await trio.run_process([*tool, *flags, "--bump-revision=0"], capture_stdout=True)
        one.flags = [*one.flags, *flags]
    for name in restored:
        members[name].start()


@asynccontextmanager
async def restored_alone(listed: Sequence[str], site: Site) -> AsyncIterator[None]:
    """The victim keeps its ID.  If it lists all members, it keeps the cluster's ID too."""
    usual = site.victim.flags
    await restore(site, [VICTIM], listed)
    yield
    await site.victim.end()
    site.victim.flags = usual
    site.victim.start()


@asynccontextmanager
async def left_out_of_restore(site: Site) -> AsyncIterator[None]:
    """The victim's old log is much longer than that of the restored members."""
    for _ in range(OLD_ENTRIES):
        await site.ctl("put old value", VICTIM)
    await restore(site, HEALTHY, [VICTIM, *HEALTHY])
    await site.cluster.leader([site.cluster.members[name] for name in HEALTHY])
    await trio.sleep(IDLE_SECONDS)
    yield
    await site.victim.end()
    site.victim.wipe()
    site.victim.start()
    await site.cluster.leader()
    await site.victim.end(signal.SIGTERM)  # which clears the warning about its recovery
    site.victim.start()


@asynccontextmanager
async def deleted_directory(site: Site) -> AsyncIterator[None]:
    """To a running member, a renamed directory looks like a deleted one."""
    data = site.victim.home / "data"
    kept = data.rename(data.with_name("kept"))
    yield
    kept.rename(data)


@asynccontextmanager
async def stopped_backup(site: Site) -> AsyncIterator[None]:
    mount = site.victim.home / "mount"
    kept = mount.rename(mount.with_name("unmounted"))
    mount.touch()
    yield
    kept.replace(mount)


_HUNG = hung_disk, "has a disk that hangs", "DiskStalled"
_APART = "knows of no leader|does not serve|cannot reach", "NoLeader|Unreachable"
_HISTORIES = "different lineages"
_EXPIRED = "expired", "CertificateExpiring", Needs.TLS
FAULTS = {
    "hung disk": Fault(*_HUNG, Needs.VOLUME),
    "hung database disk": Fault(*_HUNG, Needs.VOLUME | Needs.LOG_ELSEWHERE),
    "hung disk with users": Fault(*_HUNG, Needs.VOLUME | Needs.USERS),
    "hung disk behind a balancer": Fault(*_HUNG, Needs.VOLUME | Needs.BALANCER),
    "hung disk with HTTP elsewhere": Fault(*_HUNG, Needs.VOLUME | Needs.HTTP_ELSEWHERE),
    "deleted directory": Fault(deleted_directory, "cannot measure", "DiskNotMeasured"),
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
    "restored alone": Fault(partial(restored_alone, [VICTIM]), _HISTORIES, "Unreachable"),
    "restored with the same IDs": Fault(
        partial(restored_alone, [VICTIM, *HEALTHY]), _HISTORIES, "TwoHistories"
    ),
    "left out of a restore": Fault(left_out_of_restore, _HISTORIES, "TwoHistories"),
    "stopped backup": Fault(stopped_backup, "backup", "Backup", Needs.BACKUP, may_serve=True),
}
