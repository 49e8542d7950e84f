"""Rollouts under writes, while DNS keeps the old address of each pod for 30 seconds."""

from tests.machines import node
from tests.machines.lab import Lab
from tests.machines.release import PAUSE_SECONDS, Release, Writer
from tests.polling import assert_in_time

# Each rollout's minReadySeconds. With 0, the controller acts like an old one that ignores the
# setting, and only the readiness probe protects the quorum.
ROLLOUTS = ("default",) * 5 + ("0",) * 5


def run(lab: Lab) -> None:
    with lab.machines(1) as [machine]:
        node.start(lab, machine, ["source"])
        release = Release(machine)
        release.upgrade()
        writer = Writer(machine)
        pauses: list[float] = []
        for number, seconds in enumerate(ROLLOUTS, 1):
            values = [] if seconds == "default" else [f"minReadySeconds={seconds}"]
            before = release.addresses()
            with writer.measuring(f"Rollout {number}, minReadySeconds {seconds}", pauses):
                release.upgrade(f"podAnnotations.rollout=number-{number}", *values)
            assert release.addresses().isdisjoint(before)
        keys = writer.stop()
        assert all(release.keys(pod) >= keys for pod in range(3))
        assert_in_time(max(pauses) <= PAUSE_SECONDS, f"writes have paused for {max(pauses):.1f} s")
