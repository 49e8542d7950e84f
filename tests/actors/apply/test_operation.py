"""An entry is cut where protobuf would cut it, whatever the length of the request in it."""

import pytest

from trioetcd.actors.apply.operation import (
    FIELDS,
    Malformed,
    header_field,
    header_fields,
    locate,
    request_id,
    tag_of,
    unwrap,
    user_of,
    wrap,
)
from trioetcd.wire.pb import etcdserverpb as pb
from trioetcd.wire.pb.varint import RUN, encode


@pytest.mark.parametrize("size", [0, 1, 127, 128, 129, 16_383, 16_384, 70_000])
@pytest.mark.parametrize("name", ["put", "txn", "alarm", "auth_enable"])
def test_a_request_comes_out_as_it_went_in(name: str, size: int):
    request = b"r" * size
    assert unwrap(wrap(tag_of(name), request, header_field(1))) == (FIELDS[name], request)


@pytest.mark.parametrize("first", [RUN, 1 << 14, 5 << 48, (1 << 64) - RUN])
def test_headers_of_a_run_of_ids_are_those_of_each(first: int):
    assert header_fields(first) == [header_field(one) for one in range(first, first + RUN)]


@pytest.mark.parametrize("size", [5, 127, 128, 16_384])
def test_an_entry_that_ends_too_early_is_no_request(size: int):
    data = wrap(tag_of("put"), b"r" * size, b"")
    for end in {1, 2, 3, 4, size, len(data) - 1}:
        with pytest.raises(Malformed):
            unwrap(data[:end])


@pytest.mark.parametrize("name", ["put", "txn", "delete_range"])
@pytest.mark.parametrize("size", [0, 5, 200, 70_000])
def test_the_id_is_found_behind_a_request_of_any_length(name: str, size: int):
    payload = b"\x7a" + encode(size) + bytes(size)  # a field that no request knows
    assert request_id(wrap(tag_of(name), payload, header_field(77, "anna", 3))) == 77


@pytest.mark.parametrize("number", [0, 1, 128, (1 << 64) - 1])
@pytest.mark.parametrize("name", ["", "anna", "\n\u00e4", "n" * 120, "n" * 300])
def test_a_header_is_written_and_read_as_by_protobuf(number: int, name: str):
    header = pb.RequestHeader(ID=number, username=name, auth_revision=len(name))
    put = pb.PutRequest(key=b"k", value=header_field(5, "mallory", 1))
    data = wrap(tag_of("put"), put.SerializeToString(), header_field(number, name, len(name)))
    assert data == pb.InternalRaftRequest(put=put, header=header).SerializeToString()
    for entry in (data, data + b"\x08\x01"):  # another field may follow the header
        assert user_of(entry) == user_of(entry, locate(entry)[2]) == (name, len(name))
