"""Locations of an archive as people type them."""

import pytest

from trioetcd.actors.backup.destination import BackupError
from trioetcd.actors.backup.location import parse_location


@pytest.mark.parametrize(
    ("text", "location"),
    [
        ("/a/b/", ("", "/a/b")),
        ("/a:b/c d", ("", "/a:b/c d")),
        ("file:///a/b%20c", ("", "/a/b c")),
        ("file:///a%20", ("", "/a ")),
        ("/mnt/c$/a - b", ("", "/mnt/c$/a - b")),
        ("file:///%24a", ("", "/$a")),
        ("file:/a", ("", "/a")),
        ("file://localhost/a", ("", "/a")),
        ("s3://bucket", ("bucket", "")),
        ("S3://bucket/a/b/", ("bucket", "a/b")),
    ],
)
def test_urls_name_a_directory_or_a_bucket(text, location):
    assert parse_location(text) == location


@pytest.mark.parametrize("text", ["a", "backup.d/é", ".hidden", "../a", "./s3:bucket", "./off"])
def test_a_relative_path_is_below_the_working_directory(text, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    assert parse_location(text) == ("", str((tmp_path / text).resolve()))


REFUSED = {
    "it is empty": ["", " "],
    "a blank or a line break": [" s3://hunter2", "/hunter2\r", "/hunter2\xa0", "s3://b/hunter2 "],
    "quotes": ['"s3://hunter2"', "'/hunter2'", "\u201c/hunter2\u201d", 's3://b/hunter2"'],
    "a comment": ["/hunter2 # NFS"],
    "a list": ["/hunter2,/b", "s3://b/hunter2,s3://c", "/hunter2 s3://c", "/hunter2;"],
    "not replaced": ["$hunter2/etcd", "${hunter2}", "%hunter2%", "<hunter2>", "{{ hunter2 }}"],
    "a variable": ["./$hunter2/x", "/mnt/${hunter2}", "a/$(hunter2)", "/a/{{ hunter2 }}", "./~/a"],
    "another flag": ["hunter2 --backup-retention 7d", "/hunter2 -x", "s3://b/hunter2 --name=a"],
    "begins with a host name": ["nas.example/hunter2", "hunter2.de/x"],
    "home directory": ["~hunter2/etcd"],
    "s3://BUCKET/PREFIX; for an S3 server .* set AWS_ENDPOINT_URL": [
        *("s3:/hunter2", "s3:hunter2/a", "s3//hunter2", "s3;//hunter2", "s3:\\\\hunter2"),
        *("https://user:hunter2@host/bucket", "gs://hunter2", "arn:aws:s3:::hunter2"),
    ],
    "mount another machine's directory": [
        *("hunter2:/export", "10.0.0.1:/hunter2", "[::1]:/hunter2", "me@hunter2:etcd"),
        *("hunter2:9000/bucket", "//hunter2/share", "\\\\hunter2\\share", "C:\\hunter2"),
    ],
    "a host name": ["s3.amazonaws.com/hunter2", "10.0.0.1/hunter2", "hunter2.local/etcd"],
    "not an on/off value": ["off", "False", "none", "0"],
    "give a directory": ["\ufeffs3://hunter2", "--hunter2", "=/hunter2", "[s3://hunter2]"],
    "a bucket name": ["s3://", "s3://hunter2:9000/bucket"],
    "no credentials": ["s3://key:hunter2@b/a", "s3://key:hun/hunter2@b/a", "s3://b?key=hunter2"],
    "three slashes": ["file://hunter2/a"],
}


@pytest.mark.parametrize(
    ("text", "cause"), [(text, cause) for cause, texts in REFUSED.items() for text in texts]
)
def test_anything_else_is_refused_with_its_cause_and_not_repeated(text, cause):
    with pytest.raises(BackupError, match=cause) as caught:
        parse_location(text)
    assert "hunter2" not in str(caught.value)
