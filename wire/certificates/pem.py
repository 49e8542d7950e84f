"""Reads PEM files as people save them, and explains why one cannot be read.

Empty lines, blanks, byte order marks and text between the blocks are ignored.  Typical unreadable
files were copied from indented YAML, saved as UTF-16, truncated, or are in another format.
Source: RFC 7468; Go encoding/pem.
"""

import base64
import binascii
import re
import shlex
from collections.abc import Iterator
from itertools import pairwise
from typing import NamedTuple

_BOM = b"\xef\xbb\xbf"
_BOUNDARY = re.compile(rb"^(?:%s)?-----(BEGIN|END) ([ -,.-~]+)-----" % _BOM, re.MULTILINE)
_MARKED_LINE = re.compile(rb"^(.*?)-----(BEGIN|END) [^-\r\n]+-----[^\r\n]*", re.MULTILINE)
_SEQUENCE = rb"\x30(?:[\x02-\x7f]|\x81.|\x82..|\x83.{3}|\x84.{4})"
_PKCS7 = _SEQUENCE + rb"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07"
_OTHER_FORMATS = {  # by the first bytes: the format, and the command that converts it to PEM
    _SEQUENCE + rb"\x02\x01\x03\x30": ("PKCS#12", "openssl pkcs12 -in {0} -nodes -out {0}.pem"),
    _PKCS7: ("PKCS#7", "openssl pkcs7 -inform DER -in {0} -print_certs -out {0}.pem"),
    rb".*^-----BEGIN PKCS7": ("PKCS#7", "openssl pkcs7 -in {0} -print_certs -out {0}.pem"),
    _SEQUENCE + rb"\x02\x01[\x00\x01]": ("DER", "openssl pkey -inform DER -in {0} -out {0}.pem"),
    rb"\x30[\x81-\x84]": ("DER", "openssl x509 -inform DER -in {0} -out {0}.pem"),
    rb"\xfe\xed\xfe\xed": (
        "a Java keystore",
        "keytool -importkeystore -srckeystore {0} -destkeystore {0}.p12 -deststoretype PKCS12",
    ),
}
_UTF16 = (b"\xff\xfe", b"\xfe\xff", b"-\0-\0", b"\0-\0-")


class Block(NamedTuple):
    """One block of a PEM file."""

    label: str  # such as "CERTIFICATE"
    der: bytes
    is_encrypted: bool


def pem_blocks(data: bytes) -> Iterator[Block]:
    """Yield the blocks of a file; damaged ones are skipped."""
    for begin, end in pairwise(_BOUNDARY.finditer(data)):
        if (begin[1], end[1]) != (b"BEGIN", b"END") or begin[2] != end[2]:
            continue
        label, lines = begin[2].decode(), data[begin.end() : end.start()].splitlines()
        headers = b"".join(line for line in lines if b":" in line)
        text = b"".join(word for line in lines if b":" not in line for word in line.split())
        try:
            der = base64.b64decode(text, validate=True)
        except binascii.Error:
            continue
        yield Block(label, der, label.startswith("ENCRYPTED") or b"ENCRYPTED" in headers)


def certificate_blocks(data: bytes) -> list[bytes]:
    """Return the certificates of a file in DER, unparsed."""
    return [
        _first_value(block.der) if block.label.startswith("TRUSTED") else block.der
        for block in pem_blocks(data)
        if block.label in ("CERTIFICATE", "X509 CERTIFICATE", "TRUSTED CERTIFICATE")
    ]


def _first_value(der: bytes) -> bytes:
    """Cut off what follows the certificate: `openssl x509 -trustout` appends its trusted uses."""
    size = der[1] if len(der) > 1 else 0
    if size < 0x80:
        return der[: 2 + size]
    start = 2 + size - 0x80  # of the contents: the length has size - 0x80 bytes
    return der[: start + int.from_bytes(der[2:start], "big")]


def flaw_of(data: bytes, name: str = "FILE") -> str:
    """Return what is wrong, beginning with "is" or "has"; empty if the lines look right.

    `name` is the file's name, for the command that converts it.
    """
    if not data.strip():
        return "is empty"
    if data.startswith(_UTF16):
        return "is saved as UTF-16: save it as UTF-8"
    for beginning, (kind, command) in _OTHER_FORMATS.items():
        if re.match(beginning, data, re.DOTALL | re.MULTILINE):
            return f"is {kind}, not PEM: `{command.format(shlex.quote(name))}` converts it"
    if b"-----BEGIN " not in data:
        return "has no line that begins with -----BEGIN"
    if b"\\n" in data:
        return r"has \n written out where its lines should end"
    if b"\n" not in data.strip():
        return "has no line breaks"
    marked = _MARKED_LINE.findall(data)
    before = {text for text, _ in marked} - {b"", _BOM}
    if before:
        what = "spaces" if not b"".join(before).strip() else "other characters"
        return f"has {what} before -----BEGIN or -----END, which must begin their lines"
    words = [word for _, word in marked]
    if words.count(b"BEGIN") != words.count(b"END"):
        return "is cut short: a block has no line that begins with -----END"
    if words.count(b"BEGIN") > len(list(pem_blocks(data))):
        return "has a block that is not valid base64"
    return ""
