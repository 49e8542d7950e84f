"""The DER decoder, with values that are written out by hand.  Source: X.690 §8, §10."""

import pytest

from tests.wire.certificates import forge as f
from trioetcd.wire.certificates import asn1


@pytest.mark.parametrize(
    ("schema", "encoding", "value"),
    [
        ("INTEGER", "02 02 0080", 128),
        ("INTEGER", "02 01 80", -128),
        ("INTEGER", "02 02 ff7f", -129),
        ("OID", "06 03 883703", "2.999.3"),
        ("OID", "06 04 27 818000", "0.39.16384"),
        ("OID", "06 06 28 87ffffff7f", "1.0.2147483647"),
        ("BITS", "03 03 04 abcd", b"\x0a\xbc"),
        ("KEY_USAGE", "03 02 02 87", {0, 5}),
        ("KEY_USAGE", "03 03 00 00ff", {8}),
        ("KEY_USAGE", "03 01 00", set()),
        ("KEY_USAGE", "03 02 00 01", {7}),
        ("RAW", "9f818005 00", b"\x9f\x81\x80\5\0"),
        ("RAW", "05 88" + "00" * 8, b"\x05\x88" + bytes(8)),
        ("BASIC_CONSTRAINTS", "30 03 020105", {"is_ca": None, "path_length": 5}),
        ("BASIC_CONSTRAINTS", "30 03 010100", {"is_ca": False, "path_length": None}),
        ("RAW_LIST", "30 07 9f810000 058100", [b"\x9f\x81\0\0", b"\x05\x81\0"]),
    ],
)
def test_a_value_is_decoded_only_if_it_is_whole(schema: str, encoding: str, value: object):
    der = bytes.fromhex(encoding)
    assert asn1.decode(der, getattr(asn1, schema), "value") == value
    for damaged in (der + b"\0", *(der[:size] for size in range(len(der)))):
        with pytest.raises(asn1.Malformed):
            asn1.decode(damaged, getattr(asn1, schema), "value")


INVALID = {
    "another type": ("INTEGER", "04 01 00"),
    "the tag 0": ("RAW", "00 00"),
    "a constructed string": ("OCTETS", "24 02 0400"),
    "an indefinite length": ("RAW", "30 80"),
    "an indefinite length with contents": ("RAW", "30 80" + "00" * 128),
    "a length of nine bytes": ("RAW", "05 89" + "00" * 9),
    "a short length in the long form": ("OCTETS", "04 8101 00"),
    "a padded length": ("OCTETS", "04 820080" + "00" * 128),
    "a padded positive number": ("INTEGER", "02 02 007f"),
    "a padded negative number": ("INTEGER", "02 02 ff80"),
    "an empty identifier": ("OID", "06 00"),
    "a padded identifier": ("OID", "06 03 28 8001"),
    "an unfinished identifier": ("OID", "06 02 28 81"),
    "an identifier with 32 bits": ("OID", "06 06 28 8880808000"),
    "eight unused bits": ("BITS", "03 02 08 00"),
    "unused bits without a byte": ("BITS", "03 01 01"),
    "TRUE as 1": ("BASIC_CONSTRAINTS", "30 03 010101"),
    "fields in the wrong order": ("BASIC_CONSTRAINTS", "30 06 020105 0101ff"),
    "a missing field": ("RSA_KEY", "30 03 020105"),
    "a field that is longer than its parent": ("DISTRIBUTION_POINTS", "30 06 3002 0402 3000"),
}


@pytest.mark.parametrize(("schema", "encoding"), INVALID.values(), ids=INVALID)
def test_an_invalid_encoding_is_rejected(schema: str, encoding: str):
    with pytest.raises(asn1.Malformed, match="invalid value"):
        asn1.decode(bytes.fromhex(encoding), getattr(asn1, schema), "value")


def test_nesting_below_the_schema_is_not_followed():
    nested = f.NULL
    for _ in range(2000):
        nested = f.sequence(nested)
    assert asn1.decode(f.sequence(nested), asn1.RAW_LIST, "list") == [nested]
