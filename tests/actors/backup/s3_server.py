"""An object store on loopback, and an environment that lets botocore reach nothing else.

The store has the strictest rule of each of Amazon S3, Cloudflare R2, Google Cloud Storage (GCS) and
MinIO, as their documentation gives it.  It checks the access key, but no signature.
"""

import os
import re
import threading
from base64 import b64encode
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from hashlib import md5
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import NamedTuple
from unittest.mock import patch
from urllib.parse import parse_qsl, quote_plus, unquote, urlsplit
from uuid import uuid4

BUCKET = "backups"
ACCESS_KEY, SECRET_KEY = "testing", "testing-secret"
PAGE_KEYS = 5  # a store may list fewer keys than were asked for
MIN_PART_BYTES = 5 << 20


class Refusal(Exception):
    def __init__(self, status: int, code: str) -> None:
        self.status, self.code = status, code


class Object(NamedTuple):
    data: bytes
    etag: str
    modified: str


def environment(endpoint: str) -> dict[str, str]:
    """This process's, with dummy credentials and no way to any other ones."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    return kept | {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": ACCESS_KEY,
        "AWS_SECRET_ACCESS_KEY": SECRET_KEY,
        "AWS_DEFAULT_REGION": "us-east-1",
        "AWS_EC2_METADATA_DISABLED": "true",
        "AWS_CONFIG_FILE": os.devnull,
        "AWS_SHARED_CREDENTIALS_FILE": os.devnull,
        "NO_PROXY": "127.0.0.1",
        "no_proxy": "127.0.0.1",
    }


@contextmanager
def s3_server() -> Iterator[S3Server]:
    """Run the server; within the block, this process and its children use it."""
    with S3Server() as server:
        threading.Thread(target=server.serve_forever, args=[0.01], daemon=True).start()
        try:
            endpoint = f"http://127.0.0.1:{server.server_port}"
            with patch.dict(os.environ, environment(endpoint), clear=True):
                yield server
        finally:
            server.shutdown()


class S3Server(ThreadingHTTPServer):
    """One bucket in memory."""

    url = f"s3://{BUCKET}"

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Request)
        self.objects: dict[str, Object] = {}
        self.uploads: dict[str, dict[int, Object]] = {}  # by id and part number
        self.access_key = ACCESS_KEY
        self.lock_code = ""  # the error with which a bucket lock of R2 or GCS keeps objects
        self.fault: Callable[[Request], object] = lambda request: None  # may raise Refusal
        self.serving = threading.Lock()  # whoever holds it makes the store hang


class Request(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: S3Server
    sent_bytes: int | None = None  # of the response's body, after which the connection breaks

    def handle(self) -> None:
        with suppress(ConnectionError):
            super().handle()

    def log_message(self, *_: object) -> None:
        pass

    def respond(self) -> None:
        url = urlsplit(self.path)
        self.query = dict(parse_qsl(url.query, keep_blank_values=True))
        self.bucket, _, self.key = unquote(url.path)[1:].partition("/")
        self.body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        self.status, self.etag = 200, ""
        try:
            with self.server.serving:
                self.server.fault(self)
                self._check()
                body = getattr(self, f"_{self.command.lower()}")()
        except Refusal as refusal:
            self.status = refusal.status
            body = f"<Error><Code>{refusal.code}</Code><Message>No.</Message></Error>".encode()
        self.send_response(self.status)
        self.send_header("Content-Length", str(len(body)))
        self.send_header("ETag", self.etag)
        self.end_headers()
        self.wfile.write(body[: self.sent_bytes])
        self.close_connection = self.sent_bytes is not None

    do_GET = do_PUT = do_POST = do_DELETE = respond

    def _check(self) -> None:
        if f"Credential={self.server.access_key}/" not in self.headers["Authorization"]:
            raise Refusal(403, "InvalidAccessKeyId")
        if self.bucket != BUCKET:
            raise Refusal(404, "NoSuchBucket")
        if any(re.match("x-amz-(checksum|trailer|sdk-check)", one.lower()) for one in self.headers):
            raise Refusal(403, "SignatureDoesNotMatch")  # GCS
        segments = self.key.encode().split(b"/") if self.key else []
        if any(one in (b"", b".", b"..") or len(one) > 255 for one in segments):
            raise Refusal(400, "XMinioInvalidObjectName")
        if "uploadId" in self.query and self.query["uploadId"] not in self.server.uploads:
            raise Refusal(404, "NoSuchUpload")

    def _get(self) -> bytes:
        if not self.key:
            return self._list()
        found = self._object()
        self.etag = found.etag
        if "Range" not in self.headers:
            return found.data
        first = int(re.fullmatch(r"bytes=(\d+)-", self.headers["Range"])[1])
        if first >= len(found.data):
            raise Refusal(416, "InvalidRange")
        self.status = 206
        return found.data[first:]

    def _list(self) -> bytes:
        prefix, after = self.query["prefix"], unquote(self.query.get("continuation-token", ""))
        inner = re.compile(rf"{re.escape(prefix)}[^/]*/?")
        names = {found[0] for key in self.server.objects if (found := inner.match(key))}
        names = sorted(name for name in names if name.encode().hex() > after)
        xml = "<EncodingType>url</EncodingType>"
        for name in names[:PAGE_KEYS]:
            if found := self.server.objects.get(name):
                xml += (
                    f"<Contents><Key>{quote_plus(name)}</Key><Size>{len(found.data)}</Size>"
                    f"<LastModified>{found.modified}</LastModified></Contents>"
                )
            else:
                xml += f"<CommonPrefixes><Prefix>{quote_plus(name)}</Prefix></CommonPrefixes>"
        if names[PAGE_KEYS:]:
            token = names[PAGE_KEYS - 1].encode().hex()
            xml += f"<NextContinuationToken>{token}</NextContinuationToken>"
            xml += "<IsTruncated>true</IsTruncated>"
        return f"<ListBucketResult>{xml}</ListBucketResult>".encode()

    def _put(self) -> bytes:
        if "Content-MD5" not in self.headers:
            raise Refusal(400, "InvalidRequest")  # S3 with Object Lock
        if self.headers["Content-MD5"] != b64encode(md5(self.body).digest()).decode():
            raise Refusal(400, "BadDigest")
        if "uploadId" in self.query:
            parts = self.server.uploads[self.query["uploadId"]]
            parts[int(self.query["partNumber"])] = self._new_object(self.body)
        else:
            self._check_lock()
            self.server.objects[self.key] = self._new_object(self.body)
        return b""

    def _post(self) -> bytes:
        if "uploads" in self.query:
            upload = uuid4().hex
            self.server.uploads[upload] = {}
            return f"<Result><UploadId>{upload}</UploadId></Result>".encode()
        parts = [part for _, part in sorted(self.server.uploads[self.query["uploadId"]].items())]
        etags = re.findall("<ETag>(.*?)</ETag>", self.body.decode())
        sizes = [len(part.data) for part in parts]
        if any(size < MIN_PART_BYTES for size in sizes[:-1]):
            raise Refusal(400, "EntityTooSmall")
        if not parts or etags != [part.etag for part in parts]:
            raise Refusal(400, "InvalidPart")
        if any(size != max(sizes) for size in sizes[:-1]):  # R2
            raise Refusal(400, "InvalidPart")
        self._check_lock()
        del self.server.uploads[self.query["uploadId"]]
        self.server.objects[self.key] = self._new_object(b"".join(part.data for part in parts))
        return b"<Result></Result>"

    def _delete(self) -> bytes:
        if "uploadId" in self.query:
            del self.server.uploads[self.query["uploadId"]]
        else:
            self._object()  # GCS reports a missing one
            self._check_lock()
            del self.server.objects[self.key]
        self.status = 204
        return b""

    def _object(self) -> Object:
        if self.key not in self.server.objects:
            raise Refusal(404, "NoSuchKey")
        return self.server.objects[self.key]

    def _new_object(self, data: bytes) -> Object:
        self.etag = f'"{uuid4().hex}"'  # no MD5 in an encrypted bucket
        return Object(data, self.etag, datetime.now(UTC).isoformat(timespec="seconds"))

    def _check_lock(self) -> None:
        if self.server.lock_code and self.key in self.server.objects:
            raise Refusal(403, self.server.lock_code)
