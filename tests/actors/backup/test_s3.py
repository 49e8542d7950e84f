"""A bucket whose store is strict, busy, locked or away, and what its errors say."""

import json
import random
import sys
from itertools import chain, repeat

import pytest

from tests.actors.backup.s3_server import Refusal, s3_server
from tests.free_port import free_port
from tests.prerequisites import require_module
from trioetcd.actors.backup import s3
from trioetcd.actors.backup.archive import open_archive
from trioetcd.actors.backup.destination import (
    BackupError,
    DestinationError,
    FileLocked,
    FileMissing,
)

require_module("botocore")
DATA = random.Random(0).randbytes(1 << 20)


@pytest.fixture
def store():
    with s3_server() as server:
        yield server


@pytest.fixture(autouse=True)
def pauses(monkeypatch):
    """The seconds that would have been slept."""
    slept = []
    monkeypatch.setattr(s3, "sleep", slept.append)
    return slept


def of_member(store):
    return open_archive(store.url, None).destination


def of_command(store, note=lambda line: None):
    return open_archive(store.url, None, note).destination


def fail(store, faults):
    """For one request after the other: a refusal, the bytes after which it breaks, or None."""
    faults = iter(faults)

    def fault(request):
        found = next(faults, None)
        if isinstance(found, Refusal):
            raise found
        request.sent_bytes = found

    store.fault = fault


@pytest.mark.slow
@pytest.mark.parametrize("megabytes", [(), (8,), (6, 7, 1), (1, 17), (9, 7, 0)])
def test_an_upload_is_accepted_whatever_the_sizes_of_its_writes(store, megabytes):
    upload = of_member(store).begin("a/large")
    for size in megabytes:
        upload.write(DATA * size)
    upload.finish()
    assert store.objects["a/large"].data == DATA * sum(megabytes)


@pytest.mark.slow
def test_a_throttled_part_does_not_cost_the_whole_upload(store):
    upload = of_member(store).begin("a/large")
    upload.write(DATA)
    fail(store, [Refusal(503, "SlowDown")] * 4)
    upload.finish()
    assert store.objects["a/large"].data == DATA


@pytest.mark.slow
def test_an_upload_whose_last_response_is_lost_has_succeeded_unless_it_was_aborted(store):
    lost, aborted = (of_member(store).begin(name) for name in ("a/lost", "a/aborted"))
    fail(store, [None, 3])
    lost.finish()
    store.objects["a/aborted.bak"] = store.objects["a/lost"]  # a longer name is another file
    store.fault = lambda request: request.command == "POST" and store.uploads.clear()
    with pytest.raises(FileMissing, match="NoSuchUpload"):
        aborted.finish()
    assert list(store.objects) == ["a/lost", "a/aborted.bak"]


@pytest.mark.slow
@pytest.mark.parametrize("code", ["ObjectLockedByBucketPolicy", "RetentionPolicyNotMet"])
def test_a_locked_file_can_be_stored_again_but_not_removed(store, code):
    store.lock_code, bucket = code, of_member(store)
    for _ in range(2):
        bucket.put("a/small", b"small")
        bucket.begin("a/large").finish()
    with pytest.raises(FileLocked):
        bucket.delete("a/small")
    assert (len(store.objects), store.uploads) == (2, {})


@pytest.mark.slow
@pytest.mark.parametrize(
    "fault",
    [Refusal(503, "SlowDown"), Refusal(429, "TooManyRequests"), Refusal(400, "RequestTimeout"), 3],
)
def test_a_command_outlasts_faults_on_every_page_and_download(store, fault, pauses):
    notes, names = [], [f"{number:02}" for number in range(11)]
    bucket = of_command(store, notes.append)
    for name in names:
        bucket.put(f"a/{name}", b"contents")
    fail(store, chain.from_iterable(repeat([*[fault] * 12, None])))
    assert list(bucket.files("a")) == names
    assert b"".join(bucket.read("a/00")) == b"contents"
    assert sum(pauses) > 3 * 60
    assert notes[0].endswith("trying again in 0.5 s")


@pytest.mark.slow
def test_a_member_gives_up_at_once_and_a_command_after_two_minutes(store, pauses):
    fail(store, repeat(Refusal(503, "SlowDown")))
    for bucket, seconds in (of_member(store), 0), (of_command(store), 128):
        with pytest.raises(DestinationError, match="SlowDown"):
            bucket.folders()
        assert round(sum(pauses)) == seconds


@pytest.mark.slow
def test_a_download_that_breaks_again_and_again_continues_where_it_stopped(store):
    bucket = of_command(store)
    bucket.put("a/b", DATA * 3)
    fail(store, repeat(100_000))
    assert b"".join(bucket.read("a/b")) == DATA * 3


def test_a_download_continues_at_a_server_that_ignores_ranges(store):
    bucket, breaks = of_command(store), iter([300_000, 100_000])
    bucket.put("a/b", DATA)

    def fault(request):
        del request.headers["Range"]
        request.sent_bytes = next(breaks, None)

    store.fault = fault
    assert b"".join(bucket.read("a/b")) == DATA


@pytest.mark.slow
def test_two_versions_of_a_file_are_never_joined(store):
    bucket = of_command(store)
    bucket.put("a/b", DATA)
    fail(store, [100_000])
    pieces = bucket.read("a/b")
    next(pieces)
    bucket.put("a/b", DATA[::-1])
    with pytest.raises(DestinationError, match="was replaced while it was read"):
        list(pieces)


@pytest.mark.slow
@pytest.mark.parametrize("source", ["file", "process"])
def test_renewed_credentials_are_used_without_a_failure(store, source, monkeypatch, tmp_path):
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.delenv("AWS_SECRET_ACCESS_KEY")
    monkeypatch.setenv("AWS_SHARED_CREDENTIALS_FILE", str(tmp_path / "file"))
    script = tmp_path / "process.py"

    def renew(key):
        fields = {"Version": 1, "AccessKeyId": key, "SecretAccessKey": "secret"}
        script.write_text(f"print({json.dumps(fields)!r})")
        settings = {
            "file": f"aws_access_key_id = {key}\naws_secret_access_key = secret",
            "process": f'credential_process = "{sys.executable}" {script}',
        }
        (tmp_path / "file").write_text(f"[default]\n{settings[source]}\n")

    bucket = of_member(store)
    with pytest.raises(DestinationError, match="no credentials"):
        bucket.folders()
    for key in ("first", "second"):
        store.access_key = key
        renew(key)
        bucket.put(f"a/{key}", b"")
    store.access_key = "third"
    with pytest.raises(DestinationError, match="InvalidAccessKeyId"):
        bucket.folders()
    renew("third")
    assert list(bucket.files("a")) == ["first", "second"]


@pytest.mark.parametrize(
    ("variables", "region"),
    [
        ({"AWS_REGION": "eu-west-1"}, "eu-west-1"),
        ({"AWS_DEFAULT_REGION": "eu-north-1"}, "eu-north-1"),
        ({"AWS_REGION": "eu-west-1", "AWS_DEFAULT_REGION": "eu-north-1"}, "eu-west-1"),
        ({"AWS_REGION": "", "AWS_DEFAULT_REGION": "eu-north-1"}, "eu-north-1"),
    ],
)
def test_requests_are_signed_for_the_configured_region(store, variables, region, monkeypatch):
    monkeypatch.delenv("AWS_DEFAULT_REGION")
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    signatures = []
    store.fault = lambda request: signatures.append(request.headers["Authorization"])
    of_member(store).folders()
    assert f"/{region}/s3/" in signatures[0]


def test_a_wrong_bucket_is_named(store):
    with pytest.raises(DestinationError, match=r"^s3://other/x: NoSuchBucket"):
        open_archive("s3://other/x", None).chains()


def test_a_missing_profile_is_named(store, monkeypatch):
    monkeypatch.setenv("AWS_PROFILE", "absent")
    with pytest.raises(DestinationError, match=r"profile \(absent\) could not be found"):
        of_member(store).folders()


def test_an_unreachable_endpoint_is_named_at_once_without_its_password(store, monkeypatch, pauses):
    port = free_port()
    monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://user:hunter2@127.0.0.1:{port}")
    with pytest.raises(DestinationError, match=f"http://127.0.0.1:{port}") as caught:
        of_command(store).folders()
    assert "hunter2" not in str(caught.value)
    assert sum(pauses) < 1


def test_the_missing_extra_is_named(monkeypatch):
    monkeypatch.setattr(s3, "find_spec", lambda name: None)
    with pytest.raises(BackupError, match=r"pip install .*'boto3>="):
        open_archive("s3://bucket", None)
