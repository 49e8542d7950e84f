"""A directory and a bucket keep the same contract."""

import random

import pytest
import trio

from tests.actors.backup.minio import minio
from tests.actors.backup.s3_server import s3_server
from tests.polling import until
from tests.prerequisites import require_module, require_program
from tests.seams import open_node
from trioetcd import NodeSettings
from trioetcd.actors.backup.archive import open_archive
from trioetcd.actors.backup.destination import FileMissing
from trioetcd.cli.util.archives import PointRequest, keys_at


@pytest.fixture(params=["directory", "bucket", pytest.param("minio", marks=pytest.mark.realtime)])
def url(request, tmp_path):
    if request.param == "directory":
        yield str(tmp_path / "new" / "archive")
        return
    require_module("botocore")
    if request.param == "bucket":
        with s3_server() as server:
            yield f"{server.url}/some prefix/a+b/"
    else:
        with minio(require_program("minio"), tmp_path) as bucket:
            yield f"{bucket}/some prefix/a+b/"


@pytest.mark.slow
def test_files_appear_whole_and_can_be_removed(url):
    destination = open_archive(url, None).destination
    destination.prepare()
    assert (destination.folders(), destination.files("a")) == ([], {})
    destination.make_folder("a")
    destination.put("a/small", b"small")
    large, aborted = destination.begin("a/large"), destination.begin("a/aborted")
    part = random.Random(0).randbytes(3 << 20)
    for _ in range(3):
        large.write(part)
    aborted.write(b"part")
    aborted.abort()
    assert "large" not in destination.files("a")
    large.finish()
    assert destination.folders() == ["a"]
    sizes = {name: stored.size for name, stored in destination.files("a").items()}
    assert sizes == {"small": 5, "large": 9 << 20}
    assert b"".join(destination.read("a/large")) == part * 3
    for _ in range(2):
        destination.delete("a/small")
    with pytest.raises(FileMissing):
        list(destination.read("a/small"))


@pytest.mark.slow
async def test_what_a_member_ships_can_be_read(url):
    async with open_node(NodeSettings(backup_to=url)) as node, node.client() as client:
        await until(lambda: node.parts.backup.status.archived is not None, 60)
        await client.put("a", "1")
        lease, _ = await client.grant_lease(500)
        await client.put("ab", "2", lease_id=lease)
        await client.put("b", "3")
        with trio.fail_after(60):
            now = trio.current_time()
            while node.parts.backup.status.current_at < now:  # noqa: ASYNC110
                await trio.sleep(0.05)
    found = keys_at(PointRequest(url, None), b"a", b"b", print)
    assert [(kv.key, kv.value, kv.lease) for kv in found.keys] == [
        (b"a", b"1", 0),
        (b"ab", b"2", lease),
    ]
    assert (found.revision, found.lease_ttls) == (4, {lease: 500})
