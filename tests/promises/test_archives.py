"""Backup archives of earlier releases restore, and this release continues their histories."""

import json
import subprocess
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.interop.processes import Server, clean_environment, running, serve_command
from tests.interop.snapshots import PEER_URL, fill, restored, state_of
from tests.polling import wait_until
from tests.promises.history import LAST_RELEASE, RELEASES
from tests.promises.members import PATIENCE

pytestmark = pytest.mark.realtime


@pytest.fixture(scope="module", params=RELEASES[2:])
def earlier(request, sources, last_release) -> str:
    """The kind of a member of each release that writes archives."""
    return last_release if request.param == LAST_RELEASE else f"trioetcd:{sources[request.param]}"


@pytest.fixture
def server(earlier: str, tmp_path: Path) -> Iterator[Server]:
    flags = [f"--backup-to={tmp_path / 'archive'}"]
    with running(earlier, tmp_path / "member", flags, peer_url=PEER_URL) as server:
        wait_for(tmp_path / "archive", "*.db")
        yield server


def wait_for(archive: Path, pattern: str) -> None:
    wait_until(
        lambda: any(archive.glob(f"*/{pattern}")), PATIENCE, f"no file {pattern} is archived"
    )


def mark(server: Server, archive: Path) -> tuple[str, int]:
    """A time between two archived writes, and the revision at that time."""
    revision = json.loads(server.etcdctl("put", "mark", "1", "-w=json").stdout)["header"][
        "revision"
    ]
    wait_for(archive, f"*_*-r{revision}-*.log")
    when = datetime.now(UTC).isoformat()
    server.etcdctl("put", "mark", "2")
    wait_for(archive, f"*_*-r{revision + 1}-*.log")
    return when, revision


def backup(kind: str, *words: object) -> str:
    command = [*serve_command(kind)[:-1], "util", "backup", *map(str, words)]
    done = subprocess.run(command, capture_output=True, text=True, env=clean_environment())
    assert done.returncode == 0, done.stderr
    return done.stdout


def revision_of(kind: str, archive: Path, *flags: str) -> int:
    """Restore a point to `snapshot.db` next to the archive."""
    output = archive.with_name("snapshot.db")
    return int(backup(kind, "restore", archive, f"--output={output}", *flags).split()[2])


@pytest.mark.core
def test_an_archive_of_an_earlier_release_restores_whole(server: Server, tmp_path: Path):
    archive = tmp_path / "archive"
    fill(server)
    when, revision = mark(server, archive)
    saved = state_of(server)
    server.kill()
    assert "is whole" in backup("trioetcd", "verify", archive, "--max-age=1h")
    assert revision_of("trioetcd", archive, f"--at={when}") == revision
    assert revision_of("trioetcd", archive, "--revision=7") == 7
    assert revision_of("trioetcd", archive) == revision + 1
    with restored("trioetcd", tmp_path / "snapshot.db", tmp_path / "restored") as copy:
        assert state_of(copy) == saved


def test_an_upgrade_and_the_way_back_continue_one_history(server, last_release, tmp_path):
    archive = tmp_path / "archive"
    marks = [mark(server, archive)]
    for server.kind in ("trioetcd", last_release):
        assert server.stop() in (0, -15)
        server.start()
        marks.append(mark(server, archive))
    server.kill()
    assert len(list(archive.iterdir())) == 1
    for when, revision in marks:
        assert revision_of("trioetcd", archive, f"--at={when}") == revision
    for kind in ("trioetcd", last_release):
        assert "is whole" in backup(kind, "verify", archive)
    assert revision_of(last_release, archive) == marks[-1][1] + 1
