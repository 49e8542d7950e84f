"""Verifies a chain of forged certificates."""

from tests.wire.certificates import forge as f
from tests.wire.certificates.cases import Sample
from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.certificate import Certificate, parse_certificates
from trioetcd.wire.certificates.verification import (
    CertificateRejected,
    Purpose,
    Roots,
    VerifiedChain,
    verify_chain,
)


def verify(sample: Sample, host: str | None = None) -> VerifiedChain:
    roots = Roots(parse_certificates(one.der for one in sample.trusted))
    sent = [Certificate(der) for der in sample.sent.chain]
    return verify_chain(sent, roots, f.NOW, Purpose.SERVER if host else Purpose.CLIENT, host)


def is_accepted(sample: Sample, host: str | None = None) -> bool:
    try:
        verify(sample, host)
    except CertificateRejected, Malformed:
        return False
    return True
