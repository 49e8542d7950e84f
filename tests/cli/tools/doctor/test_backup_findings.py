"""What `doctor` and the web page say about the backup, from the metrics of simulated members."""

from dataclasses import replace

import pytest
import trio

from tests.actors.backup.world import ReadOnlyDirectory, StampingDirectory, World
from tests.cli.tools.doctor.samples import GOOD, NOW, member
from trioetcd.actors.backup import access
from trioetcd.actors.backup.archive import Archive
from trioetcd.actors.backup.destination import FileLocked
from trioetcd.cli.tools.doctor.backup import summary
from trioetcd.cli.tools.doctor.diagnosis import diagnose
from trioetcd.cli.tools.monitor.cluster_facts import ClusterFacts
from trioetcd.server.metrics import backup
from trioetcd.server.metrics.families import render


@pytest.fixture
def world(tmp_path) -> World:
    return World(tmp_path / "archive")


def look(world: World) -> tuple[list[str], str | None]:
    """The findings, and the state on the web page."""
    pages = [render(backup.families(one.node.parts.backup)) for one in world.cluster.members]
    members = [member(number, GOOD + page.decode()) for number, page in enumerate(pages, 1)]
    facts = ClusterFacts(members, auth_enabled=True)
    findings = [
        f"{one.severity.name} {one.what}: {one.evidence}" for one in diagnose(facts, [], NOW)
    ]
    return findings, (summary(facts) or {}).get("state")


async def restart(world: World, member, backup) -> None:
    member.backup = backup
    member.stop()
    await member.repair()
    await world.cluster.until_serving(10)
    await trio.sleep(3)


@pytest.mark.slow
def test_a_backup_is_reported_from_when_it_stops_until_it_works_again(world):
    async def play(world):
        await world.write(1)
        await trio.sleep(15)
        assert look(world) == ([], "current")
        world.executor.state = "hanging"
        await world.write(1)
        await trio.sleep(15)
        [finding], state = look(world)
        assert (finding.partition(" is ")[0], state) == ("WARNING the backup", "behind")
        world.executor.state = "down"
        await trio.sleep(31)
        findings, state = look(world)
        assert state == "stopped"
        assert sum("the backup has stopped" in one for one in findings) == 1
        assert sum("cannot reach the backup destination" in one for one in findings) == 2
        assert all(one.endswith("the destination is down") for one in findings)
        world.executor.state = "up"
        await trio.sleep(31)
        assert look(world) == ([], "current")

    world.run(1, play, heartbeat_interval=0.5, election_timeout=2.5)


@pytest.mark.slow
def test_a_directory_that_is_not_shared_is_found(world, tmp_path):
    async def play(world):
        leader = await world.cluster.leader()
        follower = next(one for one in world.cluster.members if one is not leader)
        archive = World(tmp_path / "local").archive
        await restart(world, follower, (archive, world.executor))
        [finding], _ = look(world)
        assert "different backup settings" in finding
        archive.destination.url = str(world.directory)  # the same path on another machine
        archive.destination.folders = list
        [finding], _ = look(world)
        assert "is not shared" in finding

    world.run(2, play)


@pytest.mark.slow
@pytest.mark.parametrize("setting", ["retention", "interval"])
def test_a_member_with_another_period_is_found(world, setting):
    async def play(world):
        member = world.cluster.members[0]
        member.settings = replace(member.settings, **{f"backup_{setting}": 60.0})
        await restart(world, member, member.backup)
        [finding], _ = look(world)
        assert f"different backup settings: --backup-{setting}: m1: 1m0s" in finding

    world.run(4, play)


@pytest.mark.slow
def test_a_destination_with_another_time_is_found(world, monkeypatch):
    async def play(world):
        await trio.sleep(35)
        [finding], _ = look(world)
        assert "clocks of the leader and the backup destination differ" in finding

    monkeypatch.setattr("tests.actors.backup.world.EPOCH_SECONDS", 1_700_000_060)
    world.run(5, play, heartbeat_interval=0.5, election_timeout=2.5)


@pytest.mark.slow
def test_a_leader_without_a_destination_is_critical(world):
    async def play(world):
        first, *others = world.cluster.members
        for one in others:
            await restart(world, one, None)
        await restart(world, first, first.backup)  # so that another one leads
        [finding], state = look(world)
        assert finding.startswith("CRITICAL the backup has stopped: the leader has no --backup-to")
        assert state == "stopped"
        await restart(world, first, None)
        assert look(world) == ([], None)

    world.run(3, play)


async def follower_with(world: World, destination, key=None):
    leader = await world.cluster.leader()
    follower = next(one for one in world.cluster.members if one is not leader)
    await restart(world, follower, (Archive(destination, key), world.executor))
    return follower


@pytest.mark.slow
@pytest.mark.parametrize("protected", ["", "v1-"], ids=["everything", "the history"])
def test_a_voter_that_cannot_write_is_reported_before_any_election(world, protected):
    async def play(world):
        destination = ReadOnlyDirectory(str(world.directory))
        destination.protected = protected
        follower = await follower_with(world, destination)
        node = follower.node
        for _ in range(2):
            [finding], state = look(world)
            assert "cannot write the backup, so the backup would stop if it became" in finding
            assert "ReadWritePaths" in finding
            assert state == "current"
            await trio.sleep(100)
        assert follower.node is node
        assert not node.stopped.is_set()
        destination.protected = None
        await trio.sleep(31)
        assert look(world) == ([], "current")
        assert list(world.directory.rglob("write-check*")) == []

    world.run(1, play, heartbeat_interval=0.5, election_timeout=2.5)


@pytest.mark.slow
def test_a_voter_rarely_repeats_a_check_that_has_passed(world, monkeypatch):
    monkeypatch.setattr(access, "WRITE_CHECK_INTERVAL", 100)

    async def play(world):
        destination = ReadOnlyDirectory(str(world.directory))
        destination.protected = None
        await follower_with(world, destination)
        destination.protected, destination.attempts = "", 0
        await trio.sleep(90)
        assert (destination.attempts, look(world)) == (0, ([], "current"))
        await trio.sleep(45)
        [finding], _ = look(world)
        assert "cannot write the backup" in finding

    world.run(1, play, heartbeat_interval=0.5, election_timeout=2.5)


@pytest.mark.slow
def test_a_locked_bucket_passes_the_check(world):
    class Locked(StampingDirectory):
        def delete(self, path: str) -> None:
            raise FileLocked(path)

    async def play(world):
        await follower_with(world, Locked(str(world.directory)))
        assert look(world) == ([], "current")
        assert len(list(world.directory.rglob("write-check*"))) == 1
        await world.write(3)
        world.check()

    world.run(1, play, heartbeat_interval=0.5, election_timeout=2.5)


@pytest.mark.slow
def test_a_voter_without_the_key_of_the_archive_is_reported(tmp_path):
    async def play(world):
        await follower_with(world, StampingDirectory(str(world.directory)))
        findings, _ = look(world)
        assert any("would stop" in one and "has no --backup-key-file" in one for one in findings)

    (key_file := tmp_path / "key").write_text("0123456789abcdef" * 4)
    World(tmp_path / "archive", str(key_file)).run(1, play)
