"""Advice on the continuous backup.  Each test ends with a restore of the last write."""

from unittest.mock import patch

import pytest
import trio

from tests.actors.backup.world import ReadOnlyDirectory, World
from tests.cli.tools.doctor.advice.operator import Operator, operate
from tests.sim.member import FaultyMember
from trioetcd.actors.backup.archive import Archive
from trioetcd.testing.member import EPOCH_SECONDS

pytestmark = pytest.mark.slow


@pytest.fixture
def world(tmp_path) -> World:
    return World(tmp_path / "archive")


def with_backup(world: World, play, members: int = 3) -> None:
    revisions = []

    async def play_and_write(operator: Operator) -> None:
        await trio.sleep(2)  # for the first snapshot
        await play(operator)
        await operator.expect_health()
        await trio.sleep(3)
        revisions.append(operator["m1"].node.parts.store.revision)

    with patch.object(FaultyMember, "backup", (world.archive, world.executor)):
        operate(play_and_write, members, heartbeat_interval=0.5, election_timeout=2.5)
    [revision] = revisions
    assert world.state_at(revision)[0] == revision


def test_a_destination_that_hangs_and_then_fails_is_repaired(world):
    async def play(operator: Operator) -> None:
        world.executor.state = "hanging"
        await operator.ctl("put key later")
        await operator.expect("the backup is ", advice=["can write to"])
        world.executor.state = "down"
        await operator.expect(
            "the backup has stopped, ",
            "m2, m3 cannot reach the backup destination",
            advice=["the members retry automatically"],
        )
        world.executor.state = "up"

    with_backup(world, play)


def test_a_voter_that_cannot_write_gets_access_and_takes_over(world):
    async def play(operator: Operator) -> None:
        destination = ReadOnlyDirectory(str(world.directory))
        operator["m3"].backup = Archive(destination, None), world.executor
        await operator.restart("m3")
        await operator.expect("m3 cannot write the backup", advice=["and systemd drop-ins"])
        destination.protected = None
        await operator.expect_health()
        await operator.lead("m3")

    with_backup(world, play)


def test_a_member_without_a_destination_gets_one(world):
    async def play(operator: Operator) -> None:
        operator["m3"].backup = None
        await operator.restart("m3")
        await operator.expect("the members have different backup settings")
        await operator.lead("m3")
        await operator.expect(
            "the backup has stopped: the leader has no --backup-to",
            advice=["the same --backup-to and --backup-key-file"],
        )
        operator["m3"].backup = operator["m1"].backup
        await operator.restart("m3")

    with_backup(world, play)


def test_all_members_get_the_same_periods(world):
    async def play(operator: Operator) -> None:
        periods = {"backup_retention": 3600.0, "backup_interval": 1.0}
        await operator.restart("m3", **periods)
        await operator.expect(
            "the members have different backup settings: --backup-retention",
            "the members have different backup settings: --backup-interval",
            advice=["# give every member the same --backup-"],
        )
        await operator.restart("m2", "m1", **periods)

    with_backup(world, play)


def test_a_local_directory_is_replaced_by_a_shared_one(world):
    async def play(operator: Operator) -> None:
        local = world.archive
        operator["m3"].backup = local, world.executor
        with patch.object(local.destination, "folders", list):  # nothing is mounted there
            await operator.restart("m3")
            await operator.expect(
                "the backup's destination is not shared: each leader writes a separate archive",
                advice=[
                    "a directory that all members mount",
                    "the latest backup depends on the disk",
                ],
            )

    with_backup(world, play)


def test_the_clock_of_the_destination_is_synchronized(world):
    async def play(operator: Operator) -> None:
        await operator.expect(
            "the clocks of the leader and the backup destination differ, so a restore by "
            "time may fail",
            advice=["synchronize the clocks of"],
        )
        wrong_clock.undo()

    with pytest.MonkeyPatch.context() as wrong_clock:
        wrong_clock.setattr("tests.actors.backup.world.EPOCH_SECONDS", EPOCH_SECONDS + 3600)
        with_backup(world, play, 1)
