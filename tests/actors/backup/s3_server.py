"""moto's S3 server on loopback, and an environment that lets boto3 reach nothing else."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple
from unittest.mock import patch

from tests.free_port import free_port

BUCKET = "backups"
READY_SECONDS = 60.0


class S3Server(NamedTuple):
    process: subprocess.Popen[bytes]
    url: str  # of a bucket that exists


def environment(endpoint: str) -> dict[str, str]:
    """This process's, with dummy credentials and no way to any other ones."""
    kept = {name: value for name, value in os.environ.items() if not name.startswith("AWS_")}
    return kept | {
        "AWS_ENDPOINT_URL": endpoint,
        "AWS_ACCESS_KEY_ID": "testing",
        "AWS_SECRET_ACCESS_KEY": "testing",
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
    import boto3

    port = free_port()
    command = [sys.executable, "-m", "moto.server", "--host=127.0.0.1", f"--port={port}"]
    quiet = {"stdout": subprocess.DEVNULL, "stderr": subprocess.DEVNULL}
    with (
        patch.dict(os.environ, environment(f"http://127.0.0.1:{port}"), clear=True),
        subprocess.Popen(command, **quiet) as process,
    ):
        try:
            _wait_for(port, process)
            boto3.Session().client("s3").create_bucket(Bucket=BUCKET)
            yield S3Server(process, f"s3://{BUCKET}")
        finally:
            process.kill()


def _wait_for(port: int, process: subprocess.Popen[bytes]) -> None:
    deadline = time.monotonic() + READY_SECONDS
    while True:
        try:
            socket.create_connection(("127.0.0.1", port)).close()
            return
        except ConnectionRefusedError:
            assert process.poll() is None, "moto's server has exited"
            assert time.monotonic() < deadline, "moto's server does not listen"
            time.sleep(0.05)
