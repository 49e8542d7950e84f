"""Finds out why a PEM file cannot be read, and says how to repair it.

TLS libraries only say that they find no PEM block.  Typical causes are files that were copied from
indented YAML, saved by a Windows editor, or cut short.
Source: RFC 7468; OpenSSL crypto/pem/pem_lib.c.
"""

from __future__ import annotations

import re
import shlex

_MARKED_LINE = re.compile(rb"^(.*?)-----(BEGIN|END) [^-\r\n]+-----[^\r\n]*", re.MULTILINE)
_EMPTY_LINE_INSIDE = re.compile(
    rb"^[A-Za-z0-9+/=]{20,}\s*?\n[ \t\r]*\n\s*[A-Za-z0-9+/=]", re.MULTILINE
)
_SEQUENCE = rb"\x30(?:[\x02-\x7f]|\x81.|\x82..|\x83.{3}|\x84.{4})"
_PKCS7 = _SEQUENCE + rb"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x07"
_OTHERS = {  # by the file's first bytes: its format, and the command that converts it to PEM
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


def flaw_of(data: bytes, name: str = "FILE") -> str:
    """Return what is wrong, beginning with "is" or "has"; empty if the lines look right.

    `name` is the file's name, for the command that converts it.
    """
    if not data.strip():
        return "is empty"
    if data.startswith(_UTF16):
        return "is saved as UTF-16: save it as UTF-8"
    for beginning, (kind, command) in _OTHERS.items():
        if re.match(beginning, data, re.DOTALL | re.MULTILINE):
            return f"is {kind}, not PEM: `{command.format(shlex.quote(name))}` converts it"
    if b"-----BEGIN " not in data:
        return "has no line that begins with -----BEGIN"
    if b"\\n" in data:
        return r"has \n written out where its lines should end"
    if b"\n" not in data.strip():
        return "has no ends of lines"
    marked = _MARKED_LINE.findall(data)
    before = {text for text, _ in marked} - {b"", b"\xef\xbb\xbf"}
    if before:
        what = "spaces" if not b"".join(before).strip() else "other characters"
        return f"has {what} before -----BEGIN or -----END, which must begin their lines"
    words = [word for _, word in marked]
    if words.count(b"BEGIN") != words.count(b"END"):
        return "is cut short: a block has no line that begins with -----END"
    if _EMPTY_LINE_INSIDE.search(data):
        return "has empty lines inside a block"
    return ""
