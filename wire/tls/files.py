"""Loads the files that TLS settings name, and reloads each of them when it changes.

Errors have etcd's messages.
Source: etcd client/pkg/tlsutil; Go crypto/tls (X509KeyPair).
"""

import os
import re
import ssl
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from typing import NamedTuple

from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.certificate import Certificate, certificates_in
from trioetcd.wire.certificates.keys import PrivateKey, private_key_in
from trioetcd.wire.certificates.pem import certificate_blocks, flaw_of
from trioetcd.wire.certificates.revocation import revoked_serials
from trioetcd.wire.certificates.verification import Roots
from trioetcd.wire.net.network import reason
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.portability import os_sockets
from trioetcd.wire.tls.errors import TLSError

MAX_FILE_BYTES = 64 << 20


class File(NamedTuple):
    name: str
    data: bytes

    @property
    def flaw(self) -> str:
        """What is wrong with the file's PEM, to be appended to a message; else empty."""
        flaw = flaw_of(self.data, self.name)
        return f": {self.name} {flaw}" if flaw else ""


def read_file(name: str) -> File:
    """Raises TLSError."""
    try:
        with open(name, "rb") as file:
            data = file.read(MAX_FILE_BYTES + 1)
    except OSError as error:
        raise TLSError(f"open {name}: {reason(error)}") from error
    if len(data) > MAX_FILE_BYTES:
        raise TLSError(f"{name} is larger than {MAX_FILE_BYTES >> 20} MiB")
    return File(name, data)


class Reloading[T]:
    """A value that is parsed from files, and parsed again when they change.

    While the files are unusable, `value` is the last good one and `error` says why.
    """

    def __init__(
        self, names: Sequence[str], parse: Callable[..., T], log: Log, warning: str
    ) -> None:
        """`parse` receives a `File` for each name; `warning` is logged if a reload fails.

        Raises:
            TLSError: the files are unusable from the start.
        """
        self.names, self._parse = names, parse
        self._log, self._warning = log, warning
        self._stamps = [_stamp(name) for name in names]
        self.value = parse(*map(read_file, names))
        self.error = ""

    def refresh(self) -> T:
        """Reload the files if they have changed, and return `value`."""
        # Stamps are read before contents, so a change in between is seen next time.
        stamps = [_stamp(name) for name in self.names]
        if stamps == self._stamps:
            return self.value
        self._stamps = []  # until the files are read: that may fail for a passing reason
        try:
            files = [read_file(name) for name in self.names]
            self._stamps = stamps
            self.value = self._parse(*files)
        except TLSError as error:
            if str(error) != self.error:
                self._log.warning(self._warning, error=str(error))
            self.error = str(error)
        else:
            self.error = ""
            self._log.info("reloaded certificates", cert=self.names[0])
        return self.value


def _stamp(name: str) -> tuple[int, ...]:
    """A value that changes when the file does; empty if the file cannot be examined."""
    try:
        status = os.stat(name)
    except OSError:
        return ()
    return status.st_mtime_ns, status.st_ctime_ns, status.st_size, status.st_ino


# -- Parsers for `Reloading`.  They raise TLSError.


class KeyPair(NamedTuple):
    """Our own certificate, followed by its intermediates, and its key."""

    chain: list[bytes]  # in DER
    key: PrivateKey


def parse_key_pair(cert_file: File, key_file: File) -> KeyPair:
    _check_block_types(cert_file, key_file)
    try:
        if not (chain := certificate_blocks(cert_file.data)):
            raise ValueError("there is no certificate")
        return KeyPair(chain, private_key_in(key_file.data))
    except ValueError as error:
        cause = cert_file.flaw or key_file.flaw or f": {error}"
        raise TLSError(f"tls: cannot use {cert_file.name} with {key_file.name}{cause}") from error


def _check_block_types(cert_file: File, key_file: File) -> None:
    certificate, key = (
        re.findall(rb"-----BEGIN ([^-]+)-----", file.data) for file in (cert_file, key_file)
    )
    if not certificate or not key:
        kind, file = ("key", key_file) if certificate else ("certificate", cert_file)
        raise TLSError(f"tls: failed to find any PEM data in {kind} input{file.flaw}")
    if b"CERTIFICATE" not in certificate and certificate[0].endswith(b"PRIVATE KEY"):
        raise TLSError(
            "tls: failed to find certificate PEM data in certificate input, but did find a private "
            "key; PEM inputs may have been switched"
        )
    if key == [b"CERTIFICATE"]:
        raise TLSError("tls: found a certificate rather than a key in the PEM for the private key")


def parse_roots(file: File) -> Roots:
    if certificates := certificates_in(file.data):
        return Roots(certificates)
    cause = file.flaw
    try:
        for der in certificate_blocks(file.data):
            Certificate(der)
    except Malformed as error:
        cause = f": x509: malformed certificate: {error}"
    raise TLSError(f"tls: no certificate found in {file.name}{cause}")


def parse_revocations(file: File) -> frozenset[int]:
    try:
        return revoked_serials(file.data)
    except Malformed as error:
        raise TLSError(f"x509: malformed crl {file.name}: {error}") from error


def system_roots() -> Roots:
    """Load the CAs in OpenSSL's default places, or in SSL_CERT_FILE and SSL_CERT_DIR."""
    return Roots(_system_certificates())


def _system_certificates() -> Iterator[Certificate]:
    places = ssl.get_default_verify_paths()
    names = [places.cafile] if places.cafile else []
    if folder := places.capath:
        with suppress(OSError):
            names += [os.path.join(folder, name) for name in sorted(os.listdir(folder))]
    for name in dict.fromkeys(map(os.path.realpath, names)):
        with suppress(TLSError):  # such as a subfolder
            yield from certificates_in(read_file(name).data)
    for text in os_sockets.certificate_store():
        with suppress(TLSError):
            yield from certificates_in(text.encode())
