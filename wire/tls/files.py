"""Reads the files that TLS settings name, with errors in etcd's words."""

from __future__ import annotations

import re
from collections.abc import Iterable

from trioetcd.wire.certificates.pem import flaw_of
from trioetcd.wire.net.network import reason


class TLSError(Exception):
    """The TLS settings or their files cannot be used; `str` is one line for the operator."""


def read_file(name: str) -> bytes:
    """Read a file.  Raises TLSError."""
    try:
        with open(name, "rb") as file:
            return file.read()
    except OSError as error:
        raise TLSError(f"open {name}: {reason(error)}") from error


def check_pair(cert_file: str, key_file: str) -> None:
    """Check that both files are given and have the right kinds of PEM blocks.

    Raises TLSError.
    """
    if not (cert_file and key_file):
        given = f"[key: {key_file}, cert: {cert_file}]"
        raise TLSError(f"KeyFile and CertFile must both be present{given}")
    certificate, key = _blocks(cert_file), _blocks(key_file)
    if not certificate or not key:
        what, name = ("key", key_file) if certificate else ("certificate", cert_file)
        raise TLSError(f"tls: failed to find any PEM data in {what} input{flaws((name,))}")
    if "CERTIFICATE" not in certificate and certificate[0].endswith("PRIVATE KEY"):
        raise TLSError(
            "tls: failed to find certificate PEM data in certificate input, but did find a private "
            "key; PEM inputs may have been switched"
        )
    if key == ["CERTIFICATE"]:
        raise TLSError("tls: found a certificate rather than a key in the PEM for the private key")


def _blocks(name: str) -> list[str]:
    """Return the labels of a file's PEM blocks.  Raises TLSError if it cannot be read."""
    return re.findall(r"-----BEGIN ([^-]+)-----", read_file(name).decode("latin-1"))


def flaws(names: Iterable[str]) -> str:
    """Return what is wrong with the first broken file, to be appended to an error message."""
    found = ((name, flaw_of(read_file(name), name)) for name in names)
    return next((f": {name} {flaw}" for name, flaw in found if flaw), "")
