"""Validates certificate chains by the rules of Go's crypto/x509, as etcd does.

A chain is accepted if etcd 3.6 accepts it.  So that existing clusters keep working, a chain that
only etcd 3.5 accepts is accepted too, with warnings, unless it could be forged or violates a name
constraint by the rules of 3.6.
Pure: callers pass the time.
Source: Go crypto/x509 (Certificate.Verify, CheckSignatureFrom); RFC 5280 §6.1.
"""

import datetime
from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from enum import Enum
from typing import NamedTuple

from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import rsa

from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.certificate import KEY_CERT_SIGN, AltNames, Certificate
from trioetcd.wire.certificates.constraints import has_domain, name_violation, satisfies_policies
from trioetcd.wire.certificates.names import OwnerNames

MAX_SIGNATURE_CHECKS = 100  # for one chain; Go's limit
MIN_RSA_BITS, MAX_RSA_BITS = 1024, 8192  # in etcd 3.6

UNKNOWN_AUTHORITY = "x509: certificate signed by unknown authority"
EXPIRED = "x509: certificate has expired or is not yet valid"
WRONG_USAGE = "x509: certificate specifies an incompatible key usage"
TOO_WEAK = "x509: certificate is too weak"
_ANY_USAGE = "2.5.29.37.0"

type Chain = list[Certificate]  # the leaf first; each certificate is signed by the next


class CertificateRejected(Exception):
    """The certificate is not valid for the purpose; `str` is Go's error message."""


class UnknownAuthority(CertificateRejected):
    """No chain of signatures leads to a trusted certificate."""


class Expired(CertificateRejected):
    """The certificate, or one of its issuers, has expired or is not valid yet."""


class TooWeak(CertificateRejected):
    """The certificate, or one of its issuers, could be forged."""


class Purpose(Enum):
    """The use of a certificate; the value is the extended key usage that it needs."""

    SERVER = "1.3.6.1.5.5.7.3.1"
    CLIENT = "1.3.6.1.5.5.7.3.2"

    def is_allowed_by(self, certificate: Certificate) -> bool:
        usages = certificate.extensions.extended_key_usage
        return not usages or self.value in usages or _ANY_USAGE in usages


class Deprecation(NamedTuple):
    """A property of a certificate that etcd 3.5 accepts and etcd 3.6 rejects."""

    certificate: Certificate
    reason: str


class VerifiedChain(NamedTuple):
    """A valid chain; without deprecations if there is such a chain."""

    certificates: Chain
    deprecations: list[Deprecation]


class Roots:
    """Trusted certificates.  They need not be self-signed, nor CAs."""

    def __init__(self, certificates: Iterable[Certificate]) -> None:
        self._by_subject: dict[bytes, list[Certificate]] = {}
        for certificate in dict.fromkeys(certificates):
            self._by_subject.setdefault(certificate.subject, []).append(certificate)

    def named(self, subject: bytes) -> Sequence[Certificate]:
        return self._by_subject.get(subject, ())

    def all(self) -> list[Certificate]:
        return [one for certificates in self._by_subject.values() for one in certificates]

    def covers(self, ca: Certificate) -> bool:
        """Whether a CA is among these, in any renewal, or was signed by one of them."""
        if any(one.key_info == ca.key_info for one in self.named(ca.subject)):
            return True
        with suppress(Malformed):
            return any(map(ca.is_signed_by, self.named(ca.issuer)))
        return False

    def one_per_name(self) -> list[Certificate]:
        return [certificates[0] for certificates in self._by_subject.values()]


def verify_chain(
    sent: Sequence[Certificate],
    roots: Roots,
    now: datetime.datetime,
    purpose: Purpose,
    host: str | None = None,
) -> VerifiedChain:
    """Find a valid chain from the first of `sent`, through any of the others, to a root.

    If `host` is given, the certificate must be valid for it.  Revocation is not checked.

    Raises:
        CertificateRejected: there is no such chain.
    """
    return _ChainSearch(sent, roots, now).best_chain(purpose, host)


def weaknesses_of(certificate: Certificate, *, is_root: bool) -> list[str]:
    """List why a certificate could be forged, and is therefore rejected.  Raises Malformed.

    A root's own signature is never verified, so its algorithm does not matter.
    """
    reasons = []
    algorithm, key = certificate.signature_algorithm, certificate.public_key
    if not is_root and algorithm is not None and isinstance(algorithm.hash, hashes.SHA1):
        reasons.append("the signature is made with SHA-1")
    if isinstance(key, rsa.RSAPublicKey) and key.key_size < MIN_RSA_BITS:
        reasons.append(f"the RSA key has {key.key_size} bits")
    return reasons


def deprecations_of(certificate: Certificate, *, is_root: bool) -> list[Deprecation]:
    """List why etcd 3.6 rejects a certificate that 3.5 accepts.  Raises Malformed."""
    reasons, key = weaknesses_of(certificate, is_root=is_root), certificate.public_key
    if isinstance(key, rsa.RSAPublicKey) and key.key_size > MAX_RSA_BITS:
        reasons.append(f"the RSA key has {key.key_size} bits")
    return [Deprecation(certificate, reason) for reason in reasons] + _bad_encodings(certificate)


def _bad_encodings(certificate: Certificate) -> list[Deprecation]:
    """List why etcd 3.6 cannot parse a certificate that 3.5 can.  Raises Malformed."""
    certificate.parse_all()
    reasons = []
    if certificate.serial < 0:
        reasons.append("the serial number is negative")
    if certificate.version < 3 and certificate.extensions.oids:
        reasons.append(f"the extensions are in a certificate of version {certificate.version}")
    attributes = certificate.subject_name.attributes + certificate.issuer_name.attributes
    if any(text is None for _, text in attributes):
        reasons.append("the subject or issuer has an attribute of an unusual type")
    reasons += certificate.extensions.rejected_by_etcd_36
    return [Deprecation(certificate, reason) for reason in reasons]


def verify_host(chain: Chain, host: str) -> None:
    """Check that the leaf is valid for `host`.  Raises CertificateRejected or Malformed.

    Unlike in etcd, the common name counts if the certificate has no subjectAltName at all.  It must
    then satisfy the chain's name constraints like a DNS name.
    """
    owner = chain[0].owner
    if owner.matches(host):
        return
    fallback = owner.common_name
    if chain[0].extensions.alt_names is not None or not OwnerNames("", (fallback,)).matches(host):
        raise CertificateRejected(owner.mismatch(host))
    _check_names(AltNames(dns_names=[fallback]), chain[1:])


class _ChainSearch:
    """Tries every chain of signatures from the leaf to a root, depth first.

    Names and extensions are parsed only for chains that reach a root, so a stranger cannot make the
    member spend time on them.
    """

    def __init__(self, sent: Sequence[Certificate], roots: Roots, now: datetime.datetime) -> None:
        self._leaf, self._intermediates = sent[0], list(dict.fromkeys(sent[1:]))
        self._roots = roots
        self._now = now
        self._signature_checks = 1  # the root's
        # Why the latest candidate was rejected.
        self._error: CertificateRejected = UnknownAuthority(UNKNOWN_AUTHORITY)

    def best_chain(self, purpose: Purpose, host: str | None) -> VerifiedChain:
        """Raises CertificateRejected."""
        leaf = self._leaf
        if not leaf.is_valid_at(self._now):
            raise Expired(EXPIRED)
        deprecated = None
        is_trusted_itself = leaf in self._roots.named(leaf.subject)
        for chain in [[leaf]] if is_trusted_itself else self._extend([leaf]):
            try:
                verified = _validate(chain, self._intermediates, purpose, host)
            except CertificateRejected as rejection:
                self._error = rejection
            except Malformed as error:
                self._error = CertificateRejected(f"x509: malformed certificate: {error}")
            else:
                if not verified.deprecations:
                    return verified
                deprecated = deprecated or verified
        if deprecated is None:
            raise self._error
        return deprecated

    def _extend(self, chain: Chain) -> Iterator[Chain]:
        """Yield each way to continue `chain` up to a root."""
        child = chain[-1]
        for root in self._roots.named(child.issuer):
            if self._has_issued(root, child):
                yield [*chain, root]
        # Cross-signed CAs form cycles, and no chain needs to pass the same CA twice.
        passed = {(one.subject, one.key_info) for one in chain[1:]}
        for issuer in self._intermediates:
            if issuer.subject != child.issuer or (issuer.subject, issuer.key_info) in passed:
                continue
            self._signature_checks += 1
            if self._signature_checks > MAX_SIGNATURE_CHECKS:
                self._error = CertificateRejected("x509: too many signatures to check for a chain")
                return
            if self._has_issued(issuer, child):
                yield from self._extend([*chain, issuer])

    def _has_issued(self, issuer: Certificate, child: Certificate) -> bool:
        try:
            if not child.is_signed_by(issuer):
                return False
        except Malformed as error:
            self._error = UnknownAuthority(f"{UNKNOWN_AUTHORITY} (its key is malformed: {error})")
            return False
        if not issuer.is_valid_at(self._now):
            self._error = Expired(EXPIRED)
            return False
        return True


def _validate(chain: Chain, sent: Chain, purpose: Purpose, host: str | None) -> VerifiedChain:
    """Check everything but signatures and dates.  Raises CertificateRejected or Malformed."""
    for depth, certificate in enumerate(chain):
        extensions = certificate.extensions
        if extensions.unhandled_critical:
            oid = extensions.unhandled_critical[0]
            raise CertificateRejected(f"x509: unhandled critical extension {oid}")
        is_root = depth == len(chain) - 1
        if weaknesses := weaknesses_of(certificate, is_root=is_root):
            raise TooWeak(f"{TOO_WEAK}: {certificate.display_name}: {' and '.join(weaknesses)}")
        if depth:
            _check_issuer(certificate, depth - 1, is_root=is_root)
        if extensions.alt_names is not None:
            _check_names(extensions.alt_names, chain[depth + 1 :])
        # A CA's extended key usage limits what it signs.  The leaf's plain key usage is ignored.
        if not purpose.is_allowed_by(certificate):
            raise CertificateRejected(WRONG_USAGE)
    if chain[0].public_key is None:
        raise CertificateRejected("x509: certificate contains an unsupported type of public key")
    if host is not None:
        verify_host(chain, host)
    deprecations = list(_deprecations_in(chain))
    for certificate in sent:  # Go parses the unused certificates too
        deprecations += [] if certificate in chain else _bad_encodings(certificate)
    if deprecations and any(one.extensions.rejected_by_etcd_35 for one in chain):
        certificate, reason = deprecations[0]  # no release of etcd accepts this combination
        raise CertificateRejected(f"x509: {certificate.display_name}: {reason}")
    return VerifiedChain(chain, deprecations)


def _check_issuer(issuer: Certificate, intermediates_below: int, *, is_root: bool) -> None:
    extensions = issuer.extensions
    predates_extensions = is_root and issuer.version < 3 and extensions.is_ca is None
    is_ca = extensions.is_ca or predates_extensions
    if not is_ca or not extensions.allows_key_usage(KEY_CERT_SIGN):
        reason = f"{issuer.display_name} is not authorized to sign certificates"
        raise CertificateRejected(f"{UNKNOWN_AUTHORITY} ({reason})")
    if extensions.path_length is not None and intermediates_below > extensions.path_length:
        raise CertificateRejected("x509: too many intermediates for path length constraint")


def _check_names(names: AltNames, issuers: Chain) -> None:
    if violation := name_violation(names, issuers):
        raise CertificateRejected(
            "x509: a root or intermediate certificate is not authorized to sign for this name: "
            + violation
        )


def _deprecations_in(chain: Chain) -> Iterator[Deprecation]:
    leaf = chain[0]
    for depth, certificate in enumerate(chain):
        issuers, names = chain[depth + 1 :], certificate.extensions.alt_names
        yield from deprecations_of(certificate, is_root=not issuers)
        is_constrained = any(issuer.extensions.name_constraints for issuer in issuers)
        if is_constrained and names and not all(map(has_domain, names.uris)):
            yield Deprecation(certificate, "a URI has no domain, and the CA has name constraints")
    if not satisfies_policies(chain):
        yield Deprecation(leaf, "certificatePolicies lacks a policy that the chain requires")
    own = leaf.subject, leaf.key_info, leaf.extensions.alt_names
    if any((one.subject, one.key_info, one.extensions.alt_names) == own for one in chain[1:]):
        yield Deprecation(leaf, "the certificate is a renewal of the trusted one")
