"""Parses the location of an archive; docs/reference/archive.md states the grammar.

Any text is a possible name of a directory, so a mistyped bucket would silently become a backup on
the member's own disk.  A relative path is therefore accepted only if it looks like nothing else.
"""

import os
import re
from typing import NamedTuple
from urllib.parse import unquote

from trioetcd.actors.backup.destination import BackupError

_URL = re.compile(r"([A-Za-z][A-Za-z0-9+.-]+):/(/?)(.*)", re.DOTALL)
_FORMS = "give a directory, or s3://BUCKET/PREFIX"
_SERVER = "for an S3 server other than Amazon's, set AWS_ENDPOINT_URL"
_MOUNT = "mount another machine's directory, and give the mount point"

# Patterns that are searched for, and what they mean.
_SLIPS = {
    r"\A\s*\Z": f"it is empty; {_FORMS}",
    r"\A\s|\s\Z": "it begins or ends with a blank or a line break",
    r"[\0\n]": "it contains a control character",
    r"\A[\"'`\u2018-\u201f]|[\"'`\u2018-\u201f]\Z": "it has literal quotes, which must be removed",
    r"\s#": "it contains a comment, which belongs on a line of its own",
    r"\s--?[A-Za-z]": "it contains another flag, which must be a separate argument",
    r"[,;]\s*/(?!/)|://.*://|[\s,;]\w+://|[,;]\Z": "it is a list, and an archive has one location",
}
_NO_RELATIVE_PATHS = {
    r"[$%{<]": "it begins with a variable or a placeholder that was not replaced",
    r"~": "its home directory is not known",
    r"(?i)(s3a?|gs|r2|https?|file)[:;/\\]|arn:": f"{_FORMS}; {_SERVER}",
    r"(?!.*://)[^/]*[:\\@]": f"it names another machine; {_MOUNT}",
    r"(?i)(\w[\w-]*(\.[\w-]+){2,}|[\w-]+\.(com|net|org|io|local|lan))(/|\Z)|[\w-]+\.[a-z]{2,}/": (
        f"it begins with a host name; {_FORMS}"
    ),
    r"(?i)(0|1|true|false|yes|no|on|off|none|null|disabled|s3)\Z": (
        f"it must be a location, not an on/off value: {_FORMS}, or leave it out"
    ),
    r"(?![\w.][\w .+-]*(/|\Z))": _FORMS,
}


class Location(NamedTuple):
    bucket: str  # empty for a directory
    path: str  # the absolute path of the directory, or the prefix in the bucket


def parse_location(text: str) -> Location:
    """Raises BackupError, whose message never repeats the text: it may contain a secret."""
    for pattern, cause in _SLIPS.items():
        if re.search(pattern, text):
            raise BackupError(f"bad location: {cause}")
    found = _URL.fullmatch(text)
    if found is None:
        if re.search(r".\$[A-Za-z_{(]|.\{\{|/~/", text):
            raise BackupError("bad location: it contains a variable or ~ that was not replaced")
        return Location("", _directory(os.path.expanduser(text)))
    scheme, slash, rest = found[1].lower(), found[2], found[3]
    if scheme == "file":
        return Location("", _file_url(rest.removeprefix("localhost") if slash else f"/{rest}"))
    if scheme != "s3" or not slash:
        raise BackupError(f"{_FORMS}; {_SERVER if slash or scheme == 's3' else _MOUNT}")
    return _bucket(rest)


def _directory(path: str) -> str:
    if os.sep == "/" and re.match("//[^/]", path) and not os.path.isdir("/" + path.split("/")[2]):
        raise BackupError(
            f"bad location: a path that begins with two slashes refers to another machine; {_MOUNT}"
        )
    if not (os.path.isabs(path) or path.startswith((f".{os.sep}", f"..{os.sep}"))):
        for pattern, cause in _NO_RELATIVE_PATHS.items():
            if re.match(pattern, path.replace(os.sep, "/")):
                raise BackupError(f"bad location: {cause} (for a local folder, begin with ./)")
    return os.path.abspath(path)


def _file_url(path: str) -> str:
    path = unquote(path)
    if not path.startswith("/") or "\0" in path:
        raise BackupError("a file URL has three slashes, as in file:///var/backups/etcd")
    return _directory(path)


def _bucket(rest: str) -> Location:
    if "@" in rest or "?" in rest:
        raise BackupError(
            "an s3 URL takes no credentials or options: set AWS_ACCESS_KEY_ID, "
            "AWS_SECRET_ACCESS_KEY, AWS_REGION and AWS_ENDPOINT_URL, or AWS_PROFILE"
        )
    bucket, _, prefix = rest.partition("/")
    if not re.fullmatch(r"[\w.-]{1,255}", bucket, re.ASCII):
        raise BackupError(
            "s3:// must be followed by a bucket name; set the server in AWS_ENDPOINT_URL"
        )
    return Location(bucket, prefix.strip("/"))


def check_outside(text: str, directory: str | os.PathLike[str]) -> None:
    """Raise BackupError if a location is inside a member's directory, also by a symbolic link."""
    bucket, path = parse_location(text)
    for resolve in () if bucket else (os.path.abspath, os.path.realpath):
        if os.path.join(resolve(path), "").startswith(os.path.join(resolve(directory), "")):
            raise BackupError(
                f"{path} is inside {os.fspath(directory)}, and would be lost with the member's "
                "data; give a directory on another machine, or a bucket"
            )
