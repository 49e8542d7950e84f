"""A server and a python-etcd3 client for the tests of this folder."""

from collections.abc import Iterator

import pytest

from trioetcd import NodeSettings
from trioetcd.compat import etcd3
from trioetcd.testing import Server, serve

PATIENCE = 60.0  # seconds, for what must happen


def port_of(url: str) -> int:
    return int(url.rpartition(":")[2])


@pytest.fixture
def server() -> Iterator[Server]:
    with serve(settings=NodeSettings(bcrypt_cost=4)) as server:
        yield server


@pytest.fixture
def client(server: Server) -> Iterator[etcd3.Etcd3Client]:
    with etcd3.client("127.0.0.1", port_of(server.url), timeout=PATIENCE) as client:
        yield client
