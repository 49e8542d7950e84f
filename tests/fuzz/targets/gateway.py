"""Requests to the JSON gateway.

A body must give a message or BadJSON. The message must survive the way back to JSON, and that JSON
must equal protobuf's own. The scanner that words errors must agree with Python's parser.
"""

import json
from collections.abc import Iterator
from contextlib import suppress

from google.protobuf import json_format
from google.protobuf.message import Message

from tests.fuzz.inputs import Choice, filled, join, split, take
from trioetcd.actors.mvcc.step_limits import run_to_end
from trioetcd.server.api.gateway import json_text
from trioetcd.server.api.gateway.handler import context_of
from trioetcd.server.api.gateway.json_messages import fields_in_pieces, from_json, to_json
from trioetcd.server.api.gateway.json_text import BadJSON, Unfinished, read_first, read_values
from trioetcd.server.api.gateway.responses import refusal
from trioetcd.server.api.gateway.routes import ROUTES
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.http import HTTPRequest
from trioetcd.wire.net.network import Peer

MODULES = [
    f"trioetcd.server.api.gateway.{name}" for name in ("handler", "json_messages", "json_text")
]
REQUESTS = list(dict.fromkeys(route.request for route in ROUTES.values()))


def check_body(data: bytes) -> None:
    [number], body = take(data, 1)
    kind, messages = REQUESTS[number % len(REQUESTS)], []
    try:
        for value in read_values(body):
            messages.append(run_to_end(from_json(kind, value)))
    except BadJSON as error:
        response = refusal(Refused(Status.INVALID_ARGUMENT, str(error)))
        assert json.loads(response.body)["code"] == Status.INVALID_ARGUMENT
    for message in messages:
        check_way_back(message)


def check_way_back(message: Message) -> None:
    encoded, text = message.SerializeToString(), to_json(message)
    assert b"".join(fields_in_pieces(message)) == text
    assert json.loads(text) == json_format.MessageToDict(message, preserving_proto_field_name=True)
    assert run_to_end(from_json(type(message), read_first(text))).SerializeToString() == encoded


def check_nested_transactions(data: bytes) -> None:
    """The fuzzer cannot balance hundreds of brackets by itself."""
    [depth], inner = take(data, 1)
    body = b'{"success":[{"request_txn":' * 4 * depth + inner + b"}]}" * 4 * depth
    with suppress(BadJSON):
        run_to_end(from_json(ROUTES["/v3/kv/txn"].request, read_first(body))).SerializeToString()


def check_scanner(data: bytes) -> None:
    """A WebSocket's messages may end anywhere, so a part of a valid value is only unfinished."""
    [cut], body = take(data, 1)
    body = b"[%b]" % body[: json_text.MAX_DEPTH - 1]
    try:
        json_text._Scanner(body).value(0)
    except BadJSON:
        with suppress(BadJSON):
            raise AssertionError(f"only the scanner rejects {read_first(body)}") from None
    else:
        read_first(body)
        with suppress(Unfinished):
            read_first(body[:cut])


def check_headers(data: bytes) -> None:
    headers = tuple(part.partition(b":")[::2] for part in split(data))
    request = HTTPRequest(
        method="POST", target="/v3/kv/put", headers=headers, body=b"", peer=Peer()
    )
    with suppress(Refused):
        timeout = context_of(request, ROUTES[request.path]).timeout
        assert timeout is None or timeout >= 0


check = Choice(check_body, check_nested_transactions, check_scanner, check_headers)


def seeds() -> Iterator[bytes]:
    for number, kind in enumerate(REQUESTS):
        yield check.seed(check_body, bytes([number]) + to_json(filled(kind)))
    yield check.seed(check_body, b'\0{"key":[1,null],"rangeEnd":"-_\\n8","limit":1e1}\n{} null')
    yield check.seed(check_nested_transactions, b"\3{}")
    yield check.seed(check_scanner, "\7" + json.dumps({"a": [-1.5e30, True, None, "é\n\ud800"]}))
    yield check.seed(check_headers, join([b"grpc-timeout:5S", b"grpc-metadata-a:b", b"accept:*"]))
