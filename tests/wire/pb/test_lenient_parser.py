"""Messages that etcd's decoder takes and protobuf's parser refuses."""

import pytest
from google.protobuf.message import DecodeError

from tests.wire.pb.nesting import DEEP, field, nested
from trioetcd.wire.pb import authpb, etcdserverpb
from trioetcd.wire.pb.lenient_parser import parse


def test_text_that_is_no_utf8_is_shown_in_hexadecimal():
    data = field(1, b"a") + field(3, b"r\xff") + field(3, b"plain") + field(4, b"\x08\x01")
    user = parse(authpb.User, data)
    assert (user.name, list(user.roles), user.options.no_password) == (b"a", [r"r\xff", "plain"], 1)


def test_transactions_nest_as_deeply_as_etcd_accepts():
    with pytest.raises(DecodeError):
        etcdserverpb.TxnRequest.FromString(nested(DEEP))
    txn = parse(etcdserverpb.TxnRequest, nested(DEEP))
    for _ in range(DEEP):
        txn = txn.success[0].request_txn
    assert txn.success[0].request_put.key == b"a"


@pytest.mark.parametrize("data", [b"\x0a\x05ab", b"\x0b", b"\x0a", b"\xff" * 11])
def test_what_is_no_message_is_refused(data: bytes):
    with pytest.raises(DecodeError):
        parse(etcdserverpb.AuthUserAddRequest, data)


def test_nesting_beyond_the_depth_of_the_stack_is_a_decode_error():
    with pytest.raises(DecodeError):
        parse(etcdserverpb.TxnRequest, nested(10_000))
