"""Checks files of certificates, keys and CAs together, and says what each can be used for.

Pure: callers pass the contents and the time.
"""

import datetime
from collections.abc import Iterator, Mapping

from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.certificate import KEY_CERT_SIGN, Certificate
from trioetcd.wire.certificates.flaws import (
    Flaw,
    deprecation_warning,
    flaws_for,
    replacement_command,
    weakness_of,
)
from trioetcd.wire.certificates.keys import PrivateKey, private_key_in
from trioetcd.wire.certificates.pem import certificate_blocks, flaw_of
from trioetcd.wire.certificates.verification import (
    CertificateRejected,
    Purpose,
    Roots,
    TooWeak,
    verify_chain,
)

USES = {Purpose.SERVER: "servers", Purpose.CLIENT: "clients"}


class Inspection:
    """The result of a check; `good`, `warnings` and `wrong` are lines for the operator."""

    def __init__(self, files: Mapping[str, bytes], now: datetime.datetime, days: int) -> None:
        """`files` maps names to contents.  A certificate that expires within `days` is wrong."""
        self.good: list[str] = []
        self.warnings: list[str] = []
        self.wrong: list[str] = []
        self._now = now
        self._soon = now + datetime.timedelta(days=days)
        self._cas: list[tuple[str, Certificate]] = []
        self._leaves: list[tuple[str, Certificate]] = []
        self._keys: list[tuple[str, PrivateKey]] = []
        for file, data in files.items():
            if flaw := flaw_of(data, file) or self._add_file(file, data):
                self.wrong.append(f"{file} {flaw}")
        self._issuers = [ca for _, ca in self._cas]
        self._roots = Roots([ca for ca in self._issuers if ca.is_self_issued] or self._issuers)
        for file, certificate in self._cas:
            self._check_ca(file, certificate)
        for file, certificate in self._leaves:
            self._check_leaf(file, certificate)
        for file, key in self._keys:
            self._check_key(file, key)

    def _add_file(self, file: str, data: bytes) -> str:
        """Store the certificates and the key of a file; return why it cannot be used, if so."""
        blocks, problem = certificate_blocks(data), ""
        for der in blocks:
            try:
                self._add_certificate(file, Certificate(der))
            except Malformed as error:
                problem = f"holds a malformed certificate: {error}"
        if b"PRIVATE KEY-----" in data:
            try:
                self._keys.append((file, private_key_in(data)))
            except ValueError as error:
                return f"cannot be used: {error}"
        elif b"CERTIFICATE REQUEST-----" in data:
            return (
                "is a certificate signing request, not a certificate: sign it with `openssl x509 "
                "-req`"
            )
        elif not blocks:
            return "holds neither a certificate nor a key"
        return problem

    def _add_certificate(self, file: str, certificate: Certificate) -> None:
        """Raises Malformed."""
        certificate.parse_all()
        is_old_root = certificate.version < 3 and certificate.is_self_issued
        is_ca = certificate.extensions.is_ca or is_old_root
        (self._cas if is_ca else self._leaves).append((file, certificate))
        if (warning := deprecation_warning(certificate)) and not weakness_of(certificate):
            self.warnings.append(f"{file}: {certificate.display_name}: {warning}")

    def _check_ca(self, file: str, certificate: Certificate) -> None:
        label = f"{file}: {certificate.display_name}"
        problem = self._date_problem(certificate)
        if not certificate.extensions.allows_key_usage(KEY_CERT_SIGN):
            problem = (
                problem
                or "keyUsage lacks keyCertSign, so the certificates that it signs are rejected"
            )
        if certificate.public_key is None:
            problem = problem or "the key is of a type that etcd does not support"
        if weakness := weakness_of(certificate, is_root=certificate in self._roots.all()):
            problem = problem or f"the CA {weakness}"
        if problem:
            self.wrong.append(
                f"{label}: {problem}: create a new CA with `trioetcd util certs init`"
            )
        else:
            self.good.append(f"{label}: a CA, until {certificate.not_after:%Y-%m-%d}")

    def _check_leaf(self, file: str, certificate: Certificate) -> None:
        label, command = f"{file}: {certificate.display_name}", replacement_command(certificate)
        others = (one for _, one in self._leaves if one != certificate)
        if any(one.issuer == certificate.subject for one in others):
            problem = (
                "basicConstraints lacks CA:TRUE, so the certificates that it signs are rejected"
            )
            self.wrong.append(f"{label}: {problem}: create a CA with `trioetcd util certs init`")
            return
        if problem := self._date_problem(certificate):
            self.wrong.append(f"{label}: {problem}: create a new certificate with `{command}`")
            return
        flaws = {use: [*self._flaws_for(certificate, use)] for use in USES}
        uses = [USES[use] for use, found in flaws.items() if not any(one.is_fatal for one in found)]
        reasons = "; ".join(dict.fromkeys(str(flaw) for found in flaws.values() for flaw in found))
        if uses:
            until, but = f"{certificate.not_after:%Y-%m-%d}", f" ({reasons})" if reasons else ""
            self.good.append(f"{label}: for {' and '.join(uses)}, until {until}{but}")
        else:
            self.wrong.append(f"{label}: {reasons}: create a valid certificate with `{command}`")

    def _flaws_for(self, certificate: Certificate, use: Purpose) -> Iterator[Flaw]:
        """The issuer is checked only if there are CAs, and nothing else is wrong."""
        flaws = list(flaws_for(certificate, use, self._now))
        yield from flaws
        if self._issuers and not any(flaw.is_fatal for flaw in flaws):
            try:
                verify_chain([certificate, *self._issuers], self._roots, self._now, use)
            except CertificateRejected as refusal:
                is_weak = isinstance(refusal, TooWeak)
                problem = "is rejected" if is_weak else "is not one of the given CAs"
                yield Flaw("issuer", f"{problem}: {refusal}")

    def _check_key(self, file: str, key: PrivateKey) -> None:
        certificates = [one for _, one in (*self._leaves, *self._cas)]
        owners = [one.display_name for one in certificates if one.public_key == key.public_key()]
        if owners:
            self.good.append(f"{file}: the key of {owners[0]}")
        elif certificates:
            self.wrong.append(f"{file} holds a key that matches none of the given certificates")
        else:
            self.good.append(f"{file}: a key")

    def _date_problem(self, certificate: Certificate) -> str:
        expiry = certificate.not_after
        if self._now < certificate.not_before:
            return f"not valid yet (notBefore is {certificate.not_before:%Y-%m-%d %H:%M} UTC)"
        if expiry < self._now:
            return f"expired (notAfter was {expiry:%Y-%m-%d})"
        days = (expiry - self._now).days
        return (
            f"expires in {days} days (notAfter is {expiry:%Y-%m-%d})" if expiry < self._soon else ""
        )
