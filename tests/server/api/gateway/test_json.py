"""JSON to messages and back."""

import json
import re
from contextlib import suppress

import pytest
from hypothesis import given
from hypothesis import strategies as st

from trioetcd.actors.mvcc.step_limits import run_to_end
from trioetcd.server.api.gateway import json_messages
from trioetcd.server.api.gateway.json_messages import in_pieces, to_json
from trioetcd.server.api.gateway.json_text import BadJSON, read_first, read_values
from trioetcd.server.api.gateway.routes import ROUTES
from trioetcd.wire.pb import etcdserverpb, mvccpb


def from_json(kind, value):
    return run_to_end(json_messages.from_json(kind, value))


def read(text: str) -> etcdserverpb.RangeRequest:
    return from_json(etcdserverpb.RangeRequest, read_first(text.encode()))


@pytest.mark.slow
@given(
    key=st.binary(max_size=8),
    limit=st.integers(-(1 << 63), (1 << 63) - 1),
    order=st.integers(0, 2),
    keys_only=st.booleans(),
)
def test_messages_survive_a_round_trip_through_json(
    key: bytes, limit: int, order: int, keys_only: bool
):
    message = etcdserverpb.RangeRequest(key=key, limit=limit, sort_order=order, keys_only=keys_only)
    assert from_json(etcdserverpb.RangeRequest, read_first(to_json(message))) == message


@pytest.mark.slow
@given(st.text(max_size=40))
def test_any_text_is_parsed_or_rejected(text: str):
    try:
        message = read(text)
    except BadJSON:
        return
    assert read(to_json(message).decode()) == message


@pytest.mark.slow
@given(st.binary(max_size=40))
def test_any_bytes_are_parsed_or_rejected(data: bytes):
    try:
        first = read_first(data)
    except BadJSON as error:
        with pytest.raises(BadJSON, match=re.escape(str(error))):
            list(read_values(data))
    else:
        values = read_values(data)
        assert next(values, None) == first
        with suppress(BadJSON):
            list(values)


@pytest.mark.parametrize(
    ("text", "number"),
    [
        *(("600.0", 600), ('"601.0"', 601), ("-5.0", -5), ("1e3", 1000), ("1.5E+3", 1500)),
        *(("7000e-1", 700), ("9007199254740993.0", 9007199254740993)),
    ],
)
def test_a_whole_number_may_be_written_as_a_float(text: str, number: int):
    """These are the answers of etcd 3.6.14 and 3.7.1; 3.5 rejects them all."""
    request = read(f'{{"limit":{text},"sort_order":2.0}}')
    assert (request.limit, request.sort_order) == (number, 2)


@pytest.mark.parametrize("text", ["1.5", "1e-1", "1e19", "1e999999999", "1.00000000000000000001"])
def test_a_float_is_never_rounded(text: str):
    with pytest.raises(BadJSON, match=f"cannot unmarshal number {text} into"):
        read(f'{{"limit":{text}}}')


def test_a_byte_that_is_no_utf_8_is_named_as_go_names_it():
    with pytest.raises(BadJSON, match=r"^invalid character 'ÿ' after object key$"):
        read_first(b'{"key"\xff:1}')
    assert read_first(b'{"key":"a\xffb"}') == {"key": "a\ufffdb"}
    assert list(read_values(b'{"a":"\xff\xfe"} {"b":1}')) == [{"a": "\ufffd\ufffd"}, {"b": 1}]


@pytest.mark.parametrize(
    ("body", "words"),
    [
        (r'{"limit":"\ud800"}', "invalid character 'ï' looking for beginning of value"),
        (r'{"sort_order":"\udfff"}', r'unknown value "\"\\ufffd\"" for enum etcdserverpb.Ra'),
        (r'{"key":"\ud800"}', "illegal base64 data at input byte 0"),
    ],
)
def test_a_lone_surrogate_is_rejected_without_a_crash(body: str, words: str):
    with pytest.raises(BadJSON, match=f"^{re.escape(words)}"):
        from_json(etcdserverpb.RangeRequest, read_first(body.encode()))
    assert read_first(rb'["\ud83d\ude00", {"\ud800x": "\udc00"}]') == ["😀", {"�x": "�"}]


@pytest.mark.parametrize(
    ("text", "place"),
    [
        *(("AQ=", 3), ("A", 0), ("AAAA=", 4), ("AA=A", 2), ("AAA=A", 4), ("AA==AA", 4)),
        *(("AAAAA", 4), ("=", 0), ("A=", 1), ("AA\n=", 4), ("+A-A", 2), ("é", 0)),
    ],
)
def test_base64_is_wrong_where_go_says_it_is(text: str, place: int):
    body = json.dumps({"key": text}).encode()
    with pytest.raises(BadJSON, match=f"input byte {place}$"):
        from_json(etcdserverpb.RangeRequest, read_first(body))


@pytest.mark.parametrize(
    ("text", "key"),
    [
        *(("AQ", b"\1"), ("AQ==", b"\1"), ("AAE", b"\0\1"), ("A\nAE", b"\0\1"), ("", b"")),
        *(("-_-_", b"\xfb\xff\xbf"), ("-w", b"\xfb"), ("-w==", b"\xfb"), ("+/+/", b"\xfb\xff\xbf")),
    ],
)
def test_base64_may_be_url_safe_and_without_padding(text: str, key: bytes):
    body = json.dumps({"key": text}).encode()
    assert from_json(etcdserverpb.RangeRequest, read_first(body)).key == key


def test_depth_is_limited():
    with pytest.raises(BadJSON, match="exceeded max depth"):
        read("[" * 200_000)


def test_a_message_of_a_map_of_choices_is_written_with_the_choice_as_its_key():
    message = etcdserverpb.RequestOp(request_put=etcdserverpb.PutRequest(key=b"k"))
    assert to_json(message) == b'{"request_put":{"key":"aw=="}}'


def test_every_route_has_a_request_and_a_response():
    for route in ROUTES.values():
        assert route.response.DESCRIPTOR.name.endswith("Response")


@pytest.mark.slow
def test_a_long_response_is_encoded_in_pieces():
    """It was made at once: everybody waited for a listing of a million keys."""
    kvs = [mvccpb.KeyValue(key=b"k%d" % at, value=b"v" * (at % 50)) for at in range(5000)]
    listing = etcdserverpb.RangeResponse(kvs=kvs, count=5000, more=True)
    large = mvccpb.KeyValue(key=b"large", value=b"x" * 100_000)
    txn = etcdserverpb.TxnResponse(succeeded=True)
    for answer in (listing, etcdserverpb.RangeResponse(kvs=[large, kvs[0], large])):
        txn.responses.add().response_range.CopyFrom(answer)
    for message in (listing, txn, etcdserverpb.RangeResponse(), etcdserverpb.TxnResponse()):
        pieces = list(in_pieces(message))
        assert b"".join(pieces) == to_json(message)
        assert max(map(len, pieces)) < 200_000
    assert len(list(in_pieces(listing))) > 10


def test_transactions_that_are_nested_too_deeply_to_convert_are_refused():
    txn = {}
    for _ in range(5000):
        txn = {"success": [{"request_txn": txn}]}
    with pytest.raises(BadJSON, match="exceeded max depth"):
        from_json(etcdserverpb.TxnRequest, txn)
