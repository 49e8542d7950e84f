"""A bucket of an S3-compatible object store as a destination, through the extra `trioetcd[s3]`.

boto3 finds credentials, region and endpoint as the AWS command line does.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from contextlib import closing, contextmanager
from importlib.util import find_spec
from typing import Any

from trioetcd.actors.backup.destination import (
    READ_BYTES,
    BackupError,
    DestinationError,
    FileMissing,
    Stored,
    Upload,
)

CONNECT_SECONDS, READ_SECONDS = 3, 10
ATTEMPTS = 2  # of one request; the shipper then starts over
MIN_PART_BYTES = 5 << 20  # S3's limit for all parts of an upload but the last
_USER_AND_PASSWORD = re.compile(r"(?<=//)\S*@")


class Bucket:
    """The objects below a prefix."""

    def __init__(self, bucket: str, prefix: str) -> None:
        """Raises BackupError if the extra is not installed."""
        if find_spec("boto3") is None:
            raise BackupError("an s3 URL needs the extra s3: pip install 'trioetcd[s3]'")
        self.url = f"s3://{bucket}/{prefix}".rstrip("/")
        self._bucket = bucket
        self._prefix = f"{prefix}/" if prefix else ""
        self._client: Any = None

    def prepare(self) -> None:
        """The operator creates the bucket, with its region and policy."""

    def folders(self) -> list[str]:
        found = (one["Prefix"] for page in self._list("") for one in page.get("CommonPrefixes", ()))
        return sorted(name.removeprefix(self._prefix).rstrip("/") for name in found)

    def make_folder(self, folder: str) -> None:
        """A folder exists when it has an object."""

    def files(self, folder: str) -> dict[str, Stored]:
        return {
            one["Key"].rpartition("/")[2]: Stored(one["Size"], one["LastModified"].timestamp())
            for page in self._list(f"{folder}/")
            for one in page.get("Contents", ())
        }

    def put(self, path: str, data: bytes) -> None:
        self.request("put_object", path, Body=data)

    def begin(self, path: str) -> Upload:
        return _MultipartUpload(self, path)

    def read(self, path: str) -> Iterator[bytes]:
        with closing(self.request("get_object", path)["Body"]) as body, self._connected():
            yield from body.iter_chunks(READ_BYTES)

    def delete(self, path: str) -> None:
        self.request("delete_object", path)

    def request(self, method: str, path: str, **fields: object) -> Any:
        """Call a method of boto3's client for one object."""
        with self._connected() as client:
            return getattr(client, method)(Bucket=self._bucket, Key=self._prefix + path, **fields)

    def _list(self, folder: str) -> Iterator[Any]:
        with self._connected() as client:
            pages = client.get_paginator("list_objects_v2")
            yield from pages.paginate(
                Bucket=self._bucket, Prefix=self._prefix + folder, Delimiter="/"
            )

    @contextmanager
    def _connected(self) -> Iterator[Any]:
        """Yield the client, and translate its errors.  The first call imports boto3."""
        from botocore.exceptions import BotoCoreError, ClientError, NoCredentialsError

        try:
            client = self._client = self._client or _new_client()
            yield client
        except ClientError as error:
            fields = error.response.get("Error", {})
            kind = FileMissing if fields.get("Code") == "NoSuchKey" else DestinationError
            raise kind(f"{self.url}: {fields.get('Code')}: {fields.get('Message')}") from None
        except NoCredentialsError:
            self._client = None  # a client looks for credentials once
            raise DestinationError(
                f"{self.url}: no credentials: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or "
                "AWS_PROFILE"
            ) from None
        except Exception as error:  # boto3 lets errors of urllib3, ssl and its parsers through
            cause = str(error) if isinstance(error, BotoCoreError) else repr(error)
            cause = re.sub(r'(://[^/"\s]*)/[^"\s]*', r"\1", _USER_AND_PASSWORD.sub("", cause))
            raise DestinationError(f"{self.url}: {cause}") from None


def _new_client() -> Any:
    from boto3 import Session
    from botocore.config import Config

    config = Config(
        connect_timeout=CONNECT_SECONDS,
        read_timeout=READ_SECONDS,
        retries={"mode": "standard", "total_max_attempts": ATTEMPTS},
        # Many compatible servers reject Amazon's newer checksums; the files have their own.
        request_checksum_calculation="when_required",
        response_checksum_validation="when_required",
    )
    return Session().client("s3", config=config)


class _MultipartUpload:
    def __init__(self, bucket: Bucket, path: str) -> None:
        self._bucket = bucket
        self._path = path
        self._id = bucket.request("create_multipart_upload", path)["UploadId"]
        self._parts: list[dict[str, object]] = []
        self._unsent = b""

    def write(self, data: bytes) -> None:
        self._unsent += data
        if len(self._unsent) >= MIN_PART_BYTES:
            self._send()

    def finish(self) -> None:
        if self._unsent:
            self._send()
        self._request("complete_multipart_upload", MultipartUpload={"Parts": self._parts})

    def abort(self) -> None:
        self._request("abort_multipart_upload")

    def _send(self) -> None:
        number = len(self._parts) + 1
        response = self._request("upload_part", PartNumber=number, Body=self._unsent)
        self._parts.append({"PartNumber": number, "ETag": response["ETag"]})
        self._unsent = b""

    def _request(self, method: str, **fields: object) -> Any:
        return self._bucket.request(method, self._path, UploadId=self._id, **fields)
