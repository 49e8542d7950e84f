"""Commands that replay an archive name TMPDIR when they cannot write there."""

import errno
import tempfile

import pytest

from tests.actors.backup.world import World


@pytest.fixture(scope="module")
def archive(tmp_path_factory):
    world = World(tmp_path_factory.mktemp("scratch") / "archive")
    world.run(1, lambda world: world.write(2, pause=1), members=1)
    return world.directory


@pytest.mark.parametrize("fault", ["missing", "full"])
@pytest.mark.parametrize("command", ["verify", "restore --output={}", "restore --data-dir={}"])
def test_a_command_says_what_it_needs(run, archive, tmp_path, monkeypatch, fault, command):
    def write_to_full_disk(disk, path, *_):
        raise OSError(errno.ENOSPC, "No space left on device", path)

    if fault == "missing":
        monkeypatch.setattr(tempfile, "tempdir", str(tmp_path / "missing"))
    else:
        monkeypatch.setattr("trioetcd.server.offline.archive.replay.write_file", write_to_full_disk)
    done = run("backup", *(word.format(tmp_path / "new") for word in command.split()), archive)
    assert (done.status, "TMPDIR has to name a writable directory" in done.err) == (1, True)
    assert not (tmp_path / "new").exists()
