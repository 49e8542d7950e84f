"""What a client's certificate says about it, as short text that is safe to keep.

This module is quick to import.  The certificate parser is loaded with the first certificate.
"""

from contextlib import suppress
from typing import NamedTuple

MAX_NAME_CHARACTERS = 128
MAX_NAME_BYTES = 2048  # of a stranger's subject and issuer; parsing longer ones takes too much time

type Chain = tuple[bytes, ...]  # the certificates that a client has sent, in DER, its own first


class Presented(NamedTuple):
    """A client's certificate, which need not be valid.  All fields are empty if there is none."""

    subject: str = ""
    issuer: str = ""
    issuer_key: str = ""  # the ID of the CA's key, in hexadecimal: two CAs often have one name
    serial: str = ""  # in hexadecimal
    expires: int = 0  # Unix seconds; an intermediate CA may expire before the certificate does
    lifetime: int = 0  # in seconds, of the one that expires first


NO_CERTIFICATE, UNREADABLE = Presented(), Presented("(unreadable)")


def describe(chain: Chain, now: float, *, is_verified: bool) -> Presented:
    """Describe a certificate at a Unix time.  A stranger's extensions and CAs are not read."""
    if not chain:
        return NO_CERTIFICATE
    from trioetcd.wire.certificates.asn1 import Malformed
    from trioetcd.wire.certificates.certificate import parse_certificate

    with suppress(Malformed):
        own, *cas = map(parse_certificate, chain if is_verified else chain[:1])
        if is_verified or len(own.subject) + len(own.issuer) <= MAX_NAME_BYTES:
            # The chain was verified without any CA that has expired, and with our copy of its root.
            used = (ca for ca in cas if not ca.is_self_issued and ca.not_after.timestamp() >= now)
            first = min((own, *used), key=lambda one: one.not_after)
            return Presented(
                bounded(str(own.subject_name)),
                bounded(str(own.issuer_name)),
                bounded(own.extensions.authority_key_id.hex()) if is_verified else "",
                bounded(f"{own.serial:x}"),
                int(first.not_after.timestamp()),
                int(first.lifetime),
            )
    return UNREADABLE


def bounded(text: str, characters: int = MAX_NAME_CHARACTERS) -> str:
    """The beginning of a text that a stranger may have chosen."""
    return text if len(text) <= characters else f"{text[: characters - 1]}…"
