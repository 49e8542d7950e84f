"""A real MinIO on loopback, whose bucket has versions and Object Lock."""

import os
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from unittest.mock import patch

from tests.actors.backup.s3_server import ACCESS_KEY, BUCKET, SECRET_KEY, environment
from tests.free_port import free_port
from tests.polling import NotInTime

READY_SECONDS = 60.0
SETTINGS = {
    "MINIO_ROOT_USER": ACCESS_KEY,
    "MINIO_ROOT_PASSWORD": SECRET_KEY,
    "MINIO_BROWSER": "off",
    "MINIO_UPDATE": "off",  # it would look for a newer release on the Internet
}


@contextmanager
def minio(program: str, directory: Path) -> Iterator[str]:
    """Yield the bucket's URL; within the block, this process and its children use the server."""
    address = f"127.0.0.1:{free_port()}"
    command = [program, "server", "--quiet", f"--address={address}"]
    command += [f"--certs-dir={directory / 'certs'}", str(directory / "data")]
    with (
        patch.dict(os.environ, environment(f"http://{address}") | SETTINGS, clear=True),
        subprocess.Popen(command, stdout=subprocess.DEVNULL) as process,
    ):
        try:
            _create_bucket(process)
            yield f"s3://{BUCKET}"
        finally:
            process.kill()


def _create_bucket(process: subprocess.Popen[bytes]) -> None:
    from botocore.exceptions import ClientError, EndpointConnectionError
    from botocore.session import Session

    client, deadline = Session().create_client("s3"), time.monotonic() + READY_SECONDS
    while True:
        try:
            client.create_bucket(Bucket=BUCKET, ObjectLockEnabledForBucket=True)
            break
        except (ClientError, EndpointConnectionError) as error:
            if process.poll() is not None:
                raise
            if time.monotonic() > deadline:
                raise NotInTime("MinIO is not ready") from error
            time.sleep(0.05)
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    client.put_object_lock_configuration(
        Bucket=BUCKET, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule}
    )
