"""Checks files of certificates, keys and CAs together, and says what each can be used for.

Pure: callers pass the contents and the time.
"""

from __future__ import annotations

import datetime
from collections.abc import Iterator, Mapping

from cryptography import x509

from trioetcd.wire.certificates.flaws import Flaw, flaws_for
from trioetcd.wire.certificates.parsed_certificate import Malformed, ParsedCertificate
from trioetcd.wire.certificates.pem import flaw_of
from trioetcd.wire.certificates.pem_reader import Key, belong_together, certificates_in, key_in
from trioetcd.wire.certificates.remedies import called, command_for
from trioetcd.wire.certificates.verification import CertificateRefused, Purpose, Roots, verify_chain

USES = {Purpose.SERVER: "servers", Purpose.CLIENT: "clients"}


class Inspection:
    """The result of a check; `good` and `wrong` are lines for the operator."""

    def __init__(self, files: Mapping[str, bytes], now: datetime.datetime, days: int) -> None:
        """`files` maps names to contents.  Certificates that end within `days` count as wrong."""
        self.good: list[str] = []
        self.wrong: list[str] = []
        self._now = now
        self._soon = now + datetime.timedelta(days=days)
        self._authorities: list[tuple[str, x509.Certificate]] = []
        self._leaves: list[tuple[str, x509.Certificate]] = []
        self._keys: list[tuple[str, Key]] = []
        for name, data in files.items():
            if flaw := flaw_of(data, name) or self._sort(name, data):
                self.wrong.append(f"{name} {flaw}")
        issuers = [one for _, one in self._authorities]
        ends = [one for one in issuers if one.subject == one.issuer]
        self._roots = Roots(ends or issuers)
        self._between = [one for one in issuers if one not in ends]
        for name, one in self._authorities:
            self._look_at_authority(name, one)
        for name, one in self._leaves:
            self._look_at_leaf(name, one)
        for name, key in self._keys:
            self._look_at_key(name, key)

    def _sort(self, name: str, data: bytes) -> str:
        """Keep the certificates and keys of a file, or a message if it cannot be used."""
        certificates = certificates_in(data)
        for one in certificates:
            (self._authorities if _is_authority(one) else self._leaves).append((name, one))
        if b"PRIVATE KEY-----" in data:
            try:
                self._keys.append((name, key_in(data)))
            except ValueError as error:
                return f"cannot be used: {error}"
        elif b"CERTIFICATE REQUEST-----" in data:
            return "is a request, which a CA has yet to sign: `openssl x509 -req` does"
        elif not certificates:
            return "holds neither a certificate nor a key"
        return ""

    def _look_at_authority(self, name: str, certificate: x509.Certificate) -> None:
        who = f"{name}: {called(certificate)}"
        trouble = self._of_its_time(certificate)
        if not trouble and not ParsedCertificate(certificate).may_sign:
            trouble = "keyUsage lacks keyCertSign, so what it signs is refused"
        if trouble:
            self.wrong.append(f"{who}: {trouble}: `trioetcd util certs init` makes another CA")
        else:
            self.good.append(f"{who}: a CA, until {_day(certificate)}")

    def _look_at_leaf(self, name: str, certificate: x509.Certificate) -> None:
        who, command = f"{name}: {called(certificate)}", command_for(certificate)
        others = (one for _, one in self._leaves if one != certificate)
        if any(one.issuer == certificate.subject for one in others):
            trouble = "basicConstraints lacks CA:TRUE, so what it signs is refused"
            self.wrong.append(f"{who}: {trouble}: `trioetcd util certs init` makes a CA")
            return
        if trouble := self._of_its_time(certificate):
            self.wrong.append(f"{who}: {trouble}: `{command}` makes another")
            return
        flaws = {use: [*self._flaws_for(certificate, use)] for use in USES}
        uses = [USES[use] for use, found in flaws.items() if not any(one.is_fatal for one in found)]
        reasons = "; ".join(dict.fromkeys(str(flaw) for found in flaws.values() for flaw in found))
        if uses:
            but = f" ({reasons})" if reasons else ""
            self.good.append(f"{who}: for {' and '.join(uses)}, until {_day(certificate)}{but}")
        else:
            self.wrong.append(f"{who}: {reasons}: `{command}` makes a good one")

    def _flaws_for(self, certificate: x509.Certificate, use: Purpose) -> Iterator[Flaw]:
        """The flaws of a certificate for one use.

        The issuer is checked only if there are CAs, and nothing else is wrong.
        """
        is_refused = False
        for flaw in flaws_for(certificate, use, self._now):
            is_refused |= flaw.is_fatal
            yield flaw
        if len(self._roots) and not is_refused:
            try:
                verify_chain(certificate, self._between, self._roots, self._now, use)
            except CertificateRefused as refusal:
                yield Flaw("issuer", f"is none of these CAs: {refusal}")

    def _look_at_key(self, name: str, key: Key) -> None:
        certificates = [one for _, one in (*self._leaves, *self._authorities)]
        owners = [called(one) for one in certificates if belong_together(one, key)]
        if owners:
            self.good.append(f"{name}: the key of {owners[0]}")
        elif certificates:
            self.wrong.append(f"{name} holds a key of none of these certificates")
        else:
            self.good.append(f"{name}: a key")

    def _of_its_time(self, certificate: x509.Certificate) -> str:
        begins, ends = certificate.not_valid_before_utc, certificate.not_valid_after_utc
        if self._now < begins:
            return f"notBefore is {begins:%Y-%m-%d %H:%M} UTC"
        if ends < self._now:
            return f"notAfter was {ends:%Y-%m-%d}"
        left = (ends - self._now).days
        return f"notAfter is {ends:%Y-%m-%d}, in {left} days" if ends < self._soon else ""


def _is_authority(certificate: x509.Certificate) -> bool:
    try:
        facts = ParsedCertificate(certificate)
    except Malformed:
        return False
    return bool(facts.is_ca) or (facts.is_old and facts.subject == facts.issuer)


def _day(certificate: x509.Certificate) -> str:
    return f"{certificate.not_valid_after_utc:%Y-%m-%d}"
