"""Sends requests to the JSON gateway, and makes the responses of two servers comparable."""

import base64
import http.client
from typing import Any

from tests.interop.processes import Server

SECONDS = 30.0
VARYING = {"cluster_id", "member_id", "raft_term", "dbSize", "dbSizeInUse", "raftIndex"}
VARYING |= {"raftAppliedIndex", "leader", "version", "ID", "hash", "peerURLs", "clientURLs"}


def ask(server: Server, path: str, body: str | bytes, method: str = "POST") -> tuple[int, bytes]:
    connection = http.client.HTTPConnection(server.address, timeout=SECONDS)
    try:
        connection.request(method, path, body)
        response = connection.getresponse()
        return response.status, response.read()
    finally:
        connection.close()


def comparable(value: Any) -> Any:
    """Without what two servers may differ in."""
    if isinstance(value, dict):
        return {k: None if k in VARYING else comparable(v) for k, v in value.items()}
    return [comparable(one) for one in value] if isinstance(value, list) else value


def b64(text: str | bytes) -> str:
    data = text.encode() if isinstance(text, str) else text
    return base64.b64encode(data).decode()
