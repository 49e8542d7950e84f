"""A bucket of an S3-compatible object store as a destination, through the extra `trioetcd[s3]`.

botocore finds credentials, region and endpoint as the AWS command line does.  Requests keep to what
Amazon S3, Cloudflare R2, Google Cloud Storage and MinIO all accept.
"""

import os
import re
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from functools import cache
from hashlib import md5
from http import HTTPStatus
from importlib.util import find_spec
from time import sleep
from typing import Any

from trioetcd.actors.backup.destination import (
    BackupError,
    DestinationError,
    FileLocked,
    FileMissing,
    Stored,
    Upload,
)
from trioetcd.wire.support.extras import install_command

CONNECT_SECONDS, READ_SECONDS = 3, 10
# Seconds between the attempts of a request.  A member soon starts over by itself, whereas a
# command would lose all that it has read.
QUIET_PAUSE = 0.25
MEMBER_PAUSES = (QUIET_PAUSE,)
PART_PAUSES = (QUIET_PAUSE, 1.0, 2.0, 4.0)  # a part that fails costs the whole upload
COMMAND_PAUSES = (QUIET_PAUSE, 0.5, 1.0, 2.0, 4.0, *[8.0] * 15)
PART_BYTES = 8 << 20  # of all parts of an upload but the last: S3 demands 5 MiB, and R2 one size
PIECE_BYTES = 64 << 10  # of a download; a connection that breaks loses one piece

_TRANSIENT_STATUSES = (408, 429, 500, 502, 503, 504)
_USER_AND_PASSWORD = re.compile(r"(?<=//)\S*@")


class _Transient(DestinationError):
    """The store is busy, or the connection broke."""


class _Unreachable(_Transient):
    """No connection could be made."""


_KINDS: dict[str, type[DestinationError]] = {  # by the store's error code
    "NoSuchKey": FileMissing,
    "NoSuchUpload": FileMissing,
    "ObjectLockedByBucketPolicy": FileLocked,  # R2
    "RetentionPolicyNotMet": FileLocked,  # Google
    "RequestTimeout": _Transient,  # with status 400
}


class Bucket:
    """The objects below a prefix."""

    def __init__(self, bucket: str, prefix: str, note: Callable[[str], None] | None = None) -> None:
        """With `note`, requests are repeated for two minutes, and it gets a line about that.

        Raises BackupError if the extra is not installed.
        """
        if find_spec("botocore") is None:
            raise BackupError(f"an s3 URL needs the extra s3; run: {install_command('s3')}")
        self.url = f"s3://{bucket}/{prefix}".rstrip("/")
        self._bucket = bucket
        self._prefix = f"{prefix}/" if prefix else ""
        self._note = note
        self._client: Any = None
        self._was_reached = False

    def prepare(self) -> None:
        """The operator creates the bucket, with its region and policy."""

    def folders(self) -> list[str]:
        found = (one["Prefix"] for one in self.listing("", "CommonPrefixes"))
        return sorted(name.removeprefix(self._prefix).rstrip("/") for name in found)

    def make_folder(self, folder: str) -> None:
        """A folder exists when it has an object."""

    def files(self, folder: str) -> dict[str, Stored]:
        return {
            one["Key"].rpartition("/")[2]: Stored(one["Size"], one["LastModified"].timestamp())
            for one in self.listing(f"{folder}/", "Contents")
        }

    def put(self, path: str, data: bytes) -> None:
        with suppress(FileLocked):  # an earlier attempt has stored it
            self.request("put_object", path, **_body(data))

    def begin(self, path: str) -> Upload:
        return _MultipartUpload(self, path)

    def read(self, path: str) -> Iterator[bytes]:
        """A download that breaks continues where it stopped."""
        offset = 0  # in the file, up to which the bytes have been yielded
        version, pauses = None, self._pauses()
        while True:
            rest = {"Range": f"bytes={offset}-"} if offset else {}
            response, began_at = self.request("get_object", path, **rest), offset
            try:
                with closing(response["Body"]) as body, self._errors(_Transient):
                    if offset and response.get("ETag") != version:
                        raise DestinationError(
                            f"{self.url}/{path} was replaced while it was read; try again"
                        )
                    version = response.get("ETag")
                    status = response["ResponseMetadata"]["HTTPStatusCode"]
                    # A store that ignores Range begins anew, and the known bytes are skipped.
                    at = offset if status == HTTPStatus.PARTIAL_CONTENT else 0
                    for piece in body.iter_chunks(PIECE_BYTES):
                        at += len(piece)
                        if at > offset:
                            yield piece[offset - at :]
                            offset = at
                return
            except _Transient as error:
                if offset > began_at:
                    pauses = self._pauses()
                self._pause(pauses, error)

    def delete(self, path: str) -> None:
        with suppress(FileMissing):  # Google reports it
            self.request("delete_object", path)

    # -- Requests

    def request(self, method: str, path: str, **fields: object) -> Any:
        """Call a method of botocore's client for one object."""
        return self._call(method, Key=self._prefix + path, **fields)

    def listing(self, start: str, kind: str) -> Iterator[Any]:
        """The "Contents" or "CommonPrefixes" whose paths begin with `start`."""
        fields = {"Prefix": self._prefix + start, "Delimiter": "/"}
        while True:
            page = self._call("list_objects_v2", **fields)
            yield from page.get(kind, ())
            if not page.get("IsTruncated"):
                return
            if not page.get("NextContinuationToken"):
                raise DestinationError(f"{self.url}: the store does not support ListObjectsV2")
            fields["ContinuationToken"] = page["NextContinuationToken"]

    def has(self, path: str) -> bool:
        return any(one["Key"] == self._prefix + path for one in self.listing(path, "Contents"))

    def _call(self, method: str, **fields: object) -> Any:
        pauses = iter(PART_PAUSES) if method == "upload_part" else self._pauses()
        has_old_credentials = self._client is not None
        while True:
            try:
                with self._errors():
                    client = self._client = self._client or _new_client()
                    response = getattr(client, method)(Bucket=self._bucket, **fields)
            except _Transient as error:
                self._pause(pauses, error)
            except FileMissing, FileLocked:
                raise
            except DestinationError:
                # A client reads its credentials once, and each store rejects old ones differently.
                self._client = None
                if not has_old_credentials:
                    raise
                has_old_credentials = False
            else:
                self._was_reached = True
                return response

    def _pauses(self) -> Iterator[float]:
        """A command has a `note` for its user, and a member has none."""
        return iter(COMMAND_PAUSES if self._note else MEMBER_PAUSES)

    def _pause(self, pauses: Iterator[float], error: _Transient) -> None:
        """Wait for the next attempt, or raise the error."""
        seconds = next(pauses, None)
        is_mistyped = isinstance(error, _Unreachable) and not self._was_reached
        if seconds is None or (is_mistyped and seconds > QUIET_PAUSE):
            raise error
        if self._note and seconds > QUIET_PAUSE:
            self._note(f"{error}; trying again in {seconds:g} s")
        sleep(seconds)

    @contextmanager
    def _errors(self, usual: type[DestinationError] = DestinationError) -> Iterator[None]:
        try:
            yield
        except DestinationError:
            raise
        except Exception as error:  # botocore lets errors of urllib3, ssl and its parsers through
            kind, cause = _translated(error, usual)
            raise kind(f"{self.url}: {cause}") from None


def _translated(
    error: Exception, usual: type[DestinationError]
) -> tuple[type[DestinationError], str]:
    """The kind of an error, and its text without secrets."""
    from botocore import exceptions

    if isinstance(error, exceptions.ClientError):
        fields = error.response.get("Error", {})
        status = error.response.get("ResponseMetadata", {}).get("HTTPStatusCode")
        usual = _Transient if status in _TRANSIENT_STATUSES else usual
        code = fields.get("Code", status)
        return _KINDS.get(code, usual), f"{code}: {fields.get('Message')}"
    if isinstance(error, exceptions.NoCredentialsError):
        return DestinationError, (
            "no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE"
        )
    cause = str(error) if isinstance(error, exceptions.BotoCoreError) else repr(error)
    cause = re.sub(r'(://[^/"\s]*)/[^"\s]*', r"\1", _USER_AND_PASSWORD.sub("", cause))
    if isinstance(error, exceptions.ConnectionError):
        return _Unreachable, cause
    is_broken = isinstance(error, exceptions.HTTPClientError | exceptions.IncompleteReadError)
    return _Transient if is_broken else usual, cause


def _new_client() -> Any:
    from botocore.config import Config
    from botocore.session import Session

    # Google and other stores reject Amazon's newer checksums; see `_body`.  Before 1.36, botocore
    # does not send them, and lacks these options.
    checksums = "request_checksum_calculation", "response_checksum_validation"
    config = Config(
        connect_timeout=CONNECT_SECONDS,
        read_timeout=READ_SECONDS,
        retries={"mode": "standard", "total_max_attempts": 1},
        **{name: "when_required" for name in checksums if name in Config.OPTION_DEFAULTS},
    )
    session = Session()
    session.register_component("data_loader", _loader())
    # botocore reads only AWS_DEFAULT_REGION; the AWS command line and other SDKs prefer this one.
    region = os.environ.get("AWS_REGION") or None
    return session.create_client("s3", region_name=region, config=config)


@cache
def _loader() -> Any:
    """All clients share botocore's descriptions of the API, which take long to parse."""
    from botocore.loaders import Loader

    return Loader()


def _body(data: bytes) -> dict[str, object]:
    """Object Lock demands a checksum, and Content-MD5 is the one that all stores accept."""
    digest = md5(data, usedforsecurity=False).digest()
    return {"Body": data, "ContentMD5": b64encode(digest).decode()}


class _MultipartUpload:
    def __init__(self, bucket: Bucket, path: str) -> None:
        self._bucket = bucket
        self._path = path
        self._id = bucket.request("create_multipart_upload", path)["UploadId"]
        self._parts: list[dict[str, object]] = []
        self._unsent = b""

    def write(self, data: bytes) -> None:
        self._unsent += data
        while len(self._unsent) >= PART_BYTES:
            self._send()

    def finish(self) -> None:
        if self._unsent or not self._parts:
            self._send()
        try:
            self._request("complete_multipart_upload", MultipartUpload={"Parts": self._parts})
        except FileLocked:  # an earlier upload has stored it
            self.abort()
        except FileMissing:  # completed by an attempt whose response was lost, or aborted
            if not self._bucket.has(self._path):
                raise

    def abort(self) -> None:
        with suppress(FileMissing):
            self._request("abort_multipart_upload")

    def _send(self) -> None:
        number, part = len(self._parts) + 1, self._unsent[:PART_BYTES]
        response = self._request("upload_part", PartNumber=number, **_body(part))
        self._parts.append({"PartNumber": number, "ETag": response["ETag"]})
        self._unsent = self._unsent[PART_BYTES:]

    def _request(self, method: str, **fields: object) -> Any:
        return self._bucket.request(method, self._path, UploadId=self._id, **fields)
