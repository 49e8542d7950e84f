"""Refusals of a `serve` process reach clients that send everything before they read."""

import socket
from contextlib import closing
from http.client import HTTPConnection

import pytest

from tests.interop.processes import running

DEADLINE = 20.0  # seconds; less than the server waits for a request


@pytest.fixture(scope="module")
def server(tmp_path_factory: pytest.TempPathFactory):
    listed = "--initial-cluster=default=http://[::1]:1"  # advertised in another spelling
    home = tmp_path_factory.mktemp("member")
    with running("trioetcd", home, [listed], peer_url="http://[0:0:0:0:0:0:0:01]:1") as server:
        yield server


@pytest.mark.parametrize(
    ("path", "headers", "size", "status"),
    [
        ("/v3/kv/put", {}, 30 << 20, 429),
        ("/health", {}, 30 << 20, 413),
        ("/health", {"X-Long": "x" * (10 << 20)}, 0, 431),
    ],
    ids=["gateway", "endpoint", "headers"],
)
@pytest.mark.realtime
def test_an_oversized_request_gets_its_status(server, path, headers, size, status):
    with closing(HTTPConnection(server.address, timeout=DEADLINE)) as connection:
        connection.request("POST", path, bytes(size), headers)
        assert connection.getresponse().status == status


@pytest.mark.slow
@pytest.mark.parametrize("greeting", [b"PING\r\n", b"*1\r\n$4\r\nPING\r\n", b"SSH-2.0-x\r\n"])
def test_a_client_of_another_protocol_is_disconnected(server, greeting: bytes):
    with socket.create_connection(("127.0.0.1", server.client_port), DEADLINE) as connection:
        connection.sendall(greeting)
        assert connection.recv(1) == b""
