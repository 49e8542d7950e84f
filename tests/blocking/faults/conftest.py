"""A server process of each kind.  The oldest release of Go's etcd is left out, to save time."""

import pytest

from tests.interop.processes import KINDS, running
from trioetcd import blocking


@pytest.fixture(scope="module", params=[kind for kind in KINDS if kind != "etcd-3.4.23"])
def server(request, tmp_path_factory):
    with running(request.param, tmp_path_factory.mktemp("server")) as started:
        yield started


@pytest.fixture
def admin(server):
    with blocking.open_client(server.address) as client:
        yield client
