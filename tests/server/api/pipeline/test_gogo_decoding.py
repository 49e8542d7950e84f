"""Odd bytes: read as etcd reads them, or refused in its words.

Each was sent to 3.4.23 and 3.5.1, which agree.
"""

import pytest
from google.protobuf.message import Message

from tests.server.node.caller import call_of
from trioetcd.server.api.pipeline.request_parser import (
    IS_LENIENT,
    MAX_FIELDS,
    parse,
    parse_flat,
    parse_streamed,
)
from trioetcd.wire.errors import Refused, TooManyOperations
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb.varint import encode

PREFIX = "grpc: error unmarshalling request: "
END, OVERFLOW = "unexpected EOF", "proto: integer overflow"
NEGATIVE = "proto: negative length found during unmarshaling"


@pytest.mark.parametrize(
    ("data", "words"),
    [
        (b"\x0a", END),
        (b"\x0a\x05abc", END),
        (b"\xc0\x3e", END),
        (b"\xc1\x3e123", END),
        (b"\xc2\x3e\x7f", END),
        (b"\xc3\x3e\xc0\x3e\x01", END),
        (b"\x80" * 10 + b"\x01", OVERFLOW),
        (b"\x0a" + b"\xff" * 9 + b"\x01", NEGATIVE),
        (b"\x00\x01", "proto: PutRequest: illegal tag 0 (wire type 0)"),
        (b"\x07", "proto: PutRequest: illegal tag 0 (wire type 7)"),
        (b"\x0c", "proto: PutRequest: wiretype end group for non-group"),
        (b"\x56\x01", "proto: illegal wireType 6"),
        (b"\x08\x05", "proto: wrong wireType = 0 for field Key"),
        (b"\x27\x05", "proto: wrong wireType = 7 for field PrevKv"),
        (b"\x1a\x01a", "proto: wrong wireType = 2 for field Lease"),
    ],
)
def test_malformed_requests_get_etcds_error_messages(data: bytes, words: str):
    for read in (parse, parse_flat):
        with pytest.raises(Refused) as refused:
            read(pb.PutRequest, call_of(data))
        assert str(refused.value) == PREFIX + words


PUT = pb.PutRequest(key=b"a", lease=-1)
GRANT = pb.LeaseGrantRequest(TTL=-1, ID=3)


@pytest.mark.parametrize(
    ("data", "understood"),
    [
        (b"\x8a\x80\x80\x80\x80\x00\x01a\x18" + b"\xff" * 9 + b"\x01", PUT),  # a long tag
        (b"\x8a\x80\x80\x80\x80\x55\x01a\x18" + b"\xff" * 9 + b"\x7f", PUT),  # of 42 bits
        (b"\x0a\x81\x80\x80\x80\x80\x80\x00a\x18" + b"\xff" * 9 + b"\x01", PUT),  # a long length
        (b"\xc3\x3e\xc0\x3e\x01\xcc\x3e\x08" + b"\xff" * 9 + b"\x01\x10\x03", GRANT),  # a group
    ],
)
def test_a_request_that_only_etcds_decoder_accepts_is_encoded_again(
    data: bytes, understood: Message
):
    for read in (parse, parse_flat):
        call = call_of(data)
        assert read(type(understood), call) == understood
        assert call.payload == understood.SerializeToString()


def test_a_name_that_is_no_text_is_refused_as_by_later_releases():
    with pytest.raises(Refused, match="string field contains invalid UTF-8"):
        parse(pb.AuthUserGetRequest, call_of(b"\x0a\x01\xe9"))


@pytest.mark.parametrize("depth", [51, 129, 3000])
def test_the_nesting_of_transactions_is_limited(depth: int):
    data = b""
    for _ in range(depth):
        data = b"\x22" + encode(len(data)) + data
        data = b"\x12" + encode(len(data)) + data
    with pytest.raises(TooManyOperations):
        parse(pb.TxnRequest, call_of(data))


def test_errors_on_a_stream_have_another_prefix():
    with pytest.raises(Refused) as refused:
        parse_streamed(pb.WatchRequest, b"\x08\x01")
    words = "proto: wrong wireType = 0 for field CreateRequest"
    assert str(refused.value) == f"grpc: failed to unmarshal the received message: {words}"


@pytest.mark.parametrize(
    "unknown",
    [
        b"\xc0\x3e\x01",
        b"\xc1\x3e12345678",
        b"\xc2\x3e\x03abc",
        b"\xc5\x3e1234",
        b"\xc3\x3e\xc0\x3e\x01\xc4\x3e",
    ],
)
def test_fields_of_newer_clients_are_accepted(unknown: bytes):
    put = pb.PutRequest(key=b"a", value=b"1")
    for read in (parse, parse_flat):
        message = read(pb.PutRequest, call_of(put.SerializeToString() + unknown))
        assert (message.key, message.value) == (b"a", b"1")
    txn = pb.TxnRequest()
    txn.success.add().MergeFromString(b"\x12" + bytes([3 + len(unknown)]) + b"\x0a\x01a" + unknown)
    assert parse(pb.TxnRequest, call_of(txn.SerializeToString())).success[0].request_put.key == b"a"


def test_a_wrong_wire_type_deep_inside_is_found():
    txn = pb.TxnRequest()
    txn.success.add().request_txn.success.add().MergeFromString(b"\x12\x02\x08\x05")
    with pytest.raises(Refused, match="wrong wireType = 0 for field Key"):
        parse(pb.TxnRequest, call_of(txn.SerializeToString()))


def test_lists_of_numbers_may_be_packed_or_not():
    create = (
        b"\x0a\x04\x2a\x02\x00\x01",
        b"\x0a\x04\x28\x00\x28\x01",
        b"\x0a\x05\x2a\x03\x80\x00\x01",
    )
    for data in create:
        request = parse_streamed(pb.WatchRequest, data)
        assert list(request.create_request.filters) == [0, 1]
    with pytest.raises(Refused, match=END):
        parse_streamed(pb.WatchRequest, b"\x0a\x03\x2a\x01\x80")


def test_the_number_of_decoded_fields_is_limited():
    many = b"\xc0\x3e\x01" * MAX_FIELDS
    assert parse(pb.PutRequest, call_of(many + b"\x08\x05")) == pb.PutRequest()
    call = call_of(many + b"\x8a\x80\x80\x80\x80\x00\x01a")
    if IS_LENIENT:  # as an unknown field
        assert parse(pb.PutRequest, call) == pb.PutRequest()
        assert call.payload == b""
        return
    with pytest.raises(Refused, match="cannot parse invalid wire-format data"):
        parse(pb.PutRequest, call)
