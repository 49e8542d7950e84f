"""A server for the processes of these tests."""

import pytest

from trioetcd.testing import serve


@pytest.fixture(scope="module")
def module_server():
    with serve() as running:
        yield running


@pytest.fixture
def server(module_server):
    yield module_server
    module_server.reset()
