"""A directory and a bucket keep the same contract; URLs; what S3's errors say."""

import random
from importlib.util import find_spec

import pytest
import trio

from tests.actors.backup.s3_server import s3_server
from tests.free_port import free_port
from trioetcd import NodeSettings, open_node
from trioetcd.actors.backup import s3
from trioetcd.actors.backup.archive import open_archive
from trioetcd.actors.backup.destination import (
    BackupError,
    DestinationError,
    FileMissing,
    parse_location,
)
from trioetcd.cli.util.archive_points import PointRequest, keys_at


@pytest.fixture(scope="module")
def bucket():
    if find_spec("moto") is None:
        pytest.skip("needs the extras s3 and dev")
    with s3_server() as server:
        yield server.url


@pytest.fixture(params=["directory", "bucket"])
def url(request, tmp_path):
    if request.param == "directory":
        return str(tmp_path / "new" / "archive")
    return f"{request.getfixturevalue('bucket')}/some prefix/{tmp_path.name}/"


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


async def test_what_a_member_ships_can_be_read(url):
    async with open_node(NodeSettings(backup_to=url)) as node, node.client() as client:
        with trio.fail_after(60):
            while node.parts.shipper.status.archived is None:  # noqa: ASYNC110
                await trio.sleep(0.05)
        await client.put("a", "1")
        lease, _ = await client.grant_lease(500)
        await client.put("ab", "2", lease_id=lease)
        await client.put("b", "3")
        with trio.fail_after(60):
            now = trio.current_time()
            while node.parts.shipper.status.current_at < now:  # noqa: ASYNC110
                await trio.sleep(0.05)
    found = keys_at(PointRequest(url, None), b"a", b"b", print)
    assert [(kv.key, kv.value, kv.lease) for kv in found.keys] == [
        (b"a", b"1", 0),
        (b"ab", b"2", lease),
    ]
    assert (found.revision, found.lease_ttls) == (4, {lease: 500})


def test_a_wrong_bucket_is_named(bucket):
    with pytest.raises(DestinationError, match=r"^s3://other/x: NoSuchBucket"):
        open_archive("s3://other/x", None).chains()


def test_a_missing_profile_is_named(bucket, monkeypatch):
    monkeypatch.setenv("AWS_PROFILE", "absent")
    with pytest.raises(DestinationError, match=r"profile \(absent\) could not be found"):
        open_archive(bucket, None).chains()


def test_an_unreachable_endpoint_is_named_without_its_password(bucket, monkeypatch):
    port = free_port()
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://user:hunter2@127.0.0.1:{port}")
    monkeypatch.setattr(s3, "ATTEMPTS", 1)
    with pytest.raises(DestinationError, match=f"http://127.0.0.1:{port}") as caught:
        open_archive(bucket, None).chains()
    assert "hunter2" not in str(caught.value)


def test_the_missing_extra_is_named(monkeypatch):
    monkeypatch.setattr(s3, "find_spec", lambda name: None)
    with pytest.raises(BackupError, match=r"pip install 'trioetcd\[s3\]'"):
        open_archive("s3://bucket", None)


@pytest.mark.parametrize(
    ("text", "location"),
    [
        ("/a/b/", ("", "/a/b")),
        ("file:///a/b%20c", ("", "/a/b c")),
        ("file:/a", ("", "/a")),
        ("file://localhost/a", ("", "/a")),
        ("s3://bucket", ("bucket", "")),
        ("S3://bucket/a/b/", ("bucket", "a/b")),
    ],
)
def test_urls_name_a_directory_or_a_bucket(text, location):
    assert parse_location(text) == location


@pytest.mark.parametrize(
    "text",
    [
        "",
        "s3://",
        "s3:/hunter2",
        "s3://key:hunter2@bucket/a",
        "s3://key:hun/hunter2@bucket/a",
        "s3://bucket?secret=hunter2",
        "s3://hunter2:9000/bucket",
        "https://user:hunter2@host/bucket",
        "gs://hunter2",
        "file://hunter2/a",
    ],
)
def test_other_urls_are_refused_and_not_repeated(text):
    with pytest.raises(BackupError) as caught:
        parse_location(text)
    assert "hunter2" not in str(caught.value)
