"""A parsed X.509 certificate.  It accepts and rejects the encodings that Go's crypto/x509 does.

Source: RFC 5280 §4; Go crypto/x509 (ParseCertificate) in versions 1.16 and 1.25, which etcd 3.5.1
and 3.6 are built with.
"""

import datetime
import ipaddress
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass, field
from functools import cached_property, lru_cache

from trioetcd.wire.certificates import asn1
from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.keys import PublicKey, parse_public_key, parse_signature_algorithm
from trioetcd.wire.certificates.names import (
    IPAddress,
    OwnerNames,
    is_domain,
    parse_ip,
    parse_mailbox,
    printable,
    uri_host,
)
from trioetcd.wire.certificates.pem import certificate_blocks

CACHED_CERTIFICATES = 512  # parsing and verifying a certificate adds a fifth to a handshake
MAX_CACHED_BYTES = 8192  # of one certificate, because strangers can fill the cache

DIGITAL_SIGNATURE, KEY_CERT_SIGN = 0, 5  # bits of the key usage
_EMAIL, _DNS, _URI, _IP = 0x81, 0x82, 0x86, 0x87  # tags of a GeneralName
_KEY_ID = 0x80  # a tag in an AuthorityKeyIdentifier
_COMMON_NAME = "2.5.4.3"
_ATTRIBUTES = {"2.5.4.3": "CN", "2.5.4.6": "C", "2.5.4.10": "O", "2.5.4.11": "OU"}

type IPNetwork = ipaddress.IPv4Network | ipaddress.IPv6Network


class Certificate:
    """One certificate.  `subject` and `issuer` are encoded names, and are compared as bytes.

    The constructor parses only the fixed fields.  Names, key and extensions, whose size a peer
    chooses, are parsed on first use, so their properties may raise Malformed too.
    """

    def __init__(self, der: bytes) -> None:
        """Raises Malformed."""
        signed = asn1.decode(der, asn1.SIGNED, "certificate")
        self.der = der
        self._body, self._signature = signed["body"], signed["signature"]
        body = asn1.decode(self._body, asn1.CERTIFICATE_BODY, "certificate")
        self.version = (body["version"] or 0) + 1
        if self.version not in (1, 2, 3):
            raise Malformed("invalid version")
        if body["algorithm"] != signed["algorithm"]:
            raise Malformed("inner and outer signature algorithm identifiers don't match")
        self.signature_algorithm = parse_signature_algorithm(body["algorithm"])
        self.serial: int = body["serial"]
        self.issuer: bytes = body["issuer"]
        self.subject: bytes = body["subject"]
        self.not_before = asn1.time(body["validity"]["not_before"])
        self.not_after = asn1.time(body["validity"]["not_after"])
        self.key_info: bytes = body["key_info"]
        self._extensions = body["extensions"] or b""
        self._signer: bytes | None = None  # the `key_info` that has verified the signature

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Certificate) and self.der == other.der

    def __hash__(self) -> int:
        return hash(self.der)

    def parse_all(self) -> None:
        """Parse the remaining fields.  Raises Malformed."""
        _ = self.subject_name, self.issuer_name, self.public_key, self.extensions

    @cached_property
    def subject_name(self) -> Name:
        return Name(self.subject)

    @cached_property
    def issuer_name(self) -> Name:
        return Name(self.issuer)

    @cached_property
    def public_key(self) -> PublicKey | None:
        """None if Go does not support the key's algorithm."""
        return parse_public_key(self.key_info)

    @cached_property
    def extensions(self) -> Extensions:
        return Extensions(self._extensions)

    @cached_property
    def owner(self) -> OwnerNames:
        names = self.extensions.alt_names or AltNames()
        addresses = tuple(map(str, names.addresses))
        return OwnerNames(self.subject_name.common_name, tuple(names.dns_names), addresses)

    @property
    def display_name(self) -> str:
        """The name for messages.  It never raises."""
        with suppress(Malformed):
            return printable(str(self.subject_name)) or "no name"
        return "no name"

    @property
    def is_self_issued(self) -> bool:
        return self.subject == self.issuer

    @property
    def lifetime(self) -> float:
        """The seconds for which it was issued."""
        return (self.not_after - self.not_before).total_seconds()

    def is_valid_at(self, now: datetime.datetime) -> bool:
        return self.not_before <= now <= self.not_after

    def is_signed_by(self, issuer: Certificate) -> bool:
        """Whether the issuer's key made the signature.  Raises Malformed, for that key."""
        if issuer.key_info == self._signer:
            return True
        algorithm = self.signature_algorithm
        if algorithm and algorithm.verifies(issuer.public_key, self._signature, self._body):
            self._signer = issuer.key_info
            return True
        return False


_cached_certificate = lru_cache(maxsize=CACHED_CERTIFICATES)(Certificate)


def parse_certificate(der: bytes) -> Certificate:
    """Like `Certificate`, with a cache: peers reconnect, and share their intermediate CAs."""
    return _cached_certificate(der) if len(der) <= MAX_CACHED_BYTES else Certificate(der)


def certificates_in(data: bytes) -> list[Certificate]:
    """Return the certificates of a PEM file in their order, without those that are malformed."""
    return parse_certificates(certificate_blocks(data))


def parse_certificates(encodings: Iterable[bytes]) -> list[Certificate]:
    """Parse certificates in DER, and leave out those that are malformed."""
    certificates = []
    for der in encodings:
        with suppress(Malformed):
            certificates.append(parse_certificate(der))
    return certificates


class Name:
    """A distinguished name.  `str` gives its common name, or else all its attributes."""

    def __init__(self, der: bytes) -> None:
        """Raises Malformed."""
        self.attributes = [  # a value is None if it is not a string of a type that Go knows
            (attribute["oid"], asn1.text(attribute["value"]))
            for part in asn1.decode(der, asn1.NAME, "name")
            for attribute in part
        ]
        names = [text for oid, text in self.attributes if oid == _COMMON_NAME and text is not None]
        self.common_name = names[-1] if names else ""  # the last one counts, as in Go

    def __str__(self) -> str:
        parts = (f"{_ATTRIBUTES.get(oid, oid)}={text}" for oid, text in self.attributes if text)
        return self.common_name or ",".join(parts)


@dataclass
class AltNames:
    """The subject alternative names of the four types that Go knows."""

    dns_names: list[str] = field(default_factory=list)
    addresses: list[IPAddress] = field(default_factory=list)
    emails: list[str] = field(default_factory=list)
    uris: list[str] = field(default_factory=list)
    hosts: list[str] = field(default_factory=list)  # DNS names and addresses, in their order


@dataclass
class Subtrees:
    """The permitted or the excluded names of a name constraint.  Domains are in lowercase."""

    dns_domains: set[str] = field(default_factory=set)
    networks: list[IPNetwork] = field(default_factory=list)
    email_domains: set[str] = field(default_factory=set)
    mailboxes: set[tuple[str, str]] = field(default_factory=set)
    uri_domains: set[str] = field(default_factory=set)


class Extensions:
    """The extensions of a certificate that Go knows.  None means that one is absent."""

    def __init__(self, der: bytes) -> None:
        """Raises Malformed."""
        self.is_ca: bool | None = None
        self.path_length: int | None = None  # most intermediates between this CA and a leaf
        self.key_usage: frozenset[int] | None = None  # numbers of the bits; empty allows all
        self.extended_key_usage: frozenset[str] = frozenset()  # empty allows all
        self.alt_names: AltNames | None = None
        self.authority_key_id = b""  # tells apart issuers of the same name; it proves nothing
        self.name_constraints: tuple[Subtrees, Subtrees] | None = None  # permitted, excluded
        self.policies: frozenset[str] = frozenset()
        self.policy_mappings: list[tuple[str, str]] = []  # the issuer's policy, the subject's
        # The next three count the certificates that may follow before the rule applies.
        self.require_explicit_policy: int | None = None
        self.inhibit_policy_mapping: int | None = None
        self.inhibit_any_policy: int | None = None
        self.unhandled_critical: list[str] = []
        self.rejected_by_etcd_35 = False
        self.rejected_by_etcd_36: list[str] = []  # the reasons
        self.oids: set[str] = set()
        for extension in asn1.decode(der, asn1.EXTENSIONS, "extensions") if der else ():
            try:
                self._add(extension["oid"], bool(extension["critical"]), extension["value"])
            except ValueError as error:
                raise Malformed(str(error)) from error

    def allows_key_usage(self, bit: int) -> bool:
        return not self.key_usage or bit in self.key_usage

    def _add(self, oid: str, is_critical: bool, der: bytes) -> None:
        if oid in self.oids:
            raise Malformed(f"duplicate extension {oid}")
        self.oids.add(oid)
        is_handled = False
        if oid in _KNOWN_EXTENSIONS:
            name, schema = _KNOWN_EXTENSIONS[oid]
            value, rest = asn1.decode_first(der, schema, name)
            if rest and name == "nameConstraints":
                raise Malformed(f"trailing data after {name}")
            is_handled = self._read(name, value)
            # etcd 3.5 rejects a critical extension that it does not know, and trailing data in one
            # that it knows.
            self.rejected_by_etcd_35 |= is_critical if name in _NEW_IN_ETCD_36 else bool(rest)
            if is_critical and name in _NEVER_CRITICAL:
                self.rejected_by_etcd_36.append(f"{name} is marked critical")
        if is_critical and not is_handled:
            self.unhandled_critical.append(oid)

    def _read(self, name: str, value: asn1.Value) -> bool:
        """Store an extension's contents; return whether Go understands them."""
        match name:
            case "basicConstraints":
                self.is_ca = bool(value["is_ca"])
                self.path_length = value["path_length"]
                if not 0 <= (self.path_length or 0) < 2**63:
                    raise Malformed("invalid basicConstraints")
            case "keyUsage":
                self.key_usage = value
            case "extendedKeyUsage":
                self.extended_key_usage = frozenset(value)
            case "subjectAltName":
                self.alt_names = _alt_names(value)
                return self.alt_names != AltNames()
            case "authorityKeyIdentifier":
                self.authority_key_id = b"".join(raw[2:] for raw in value if raw[0] == _KEY_ID)
            case "nameConstraints":
                return self._read_name_constraints(value)
            case "certificatePolicies":
                self.policies = frozenset(policy["oid"] for policy in value)
                arcs = (int(arc) for policy in self.policies for arc in policy.split("."))
                self.rejected_by_etcd_35 |= any(arc > asn1.MAX_OID_ARC for arc in arcs)
                if len(self.policies) < len(value):
                    self.rejected_by_etcd_36.append("certificatePolicies lists a policy twice")
            case "policyMappings":
                self.policy_mappings = [(one["issuer"], one["subject"]) for one in value]
            case "policyConstraints":
                self.require_explicit_policy = value["require_explicit"]
                self.inhibit_policy_mapping = value["inhibit_mapping"]
            case "inhibitAnyPolicy":
                self.inhibit_any_policy = value
        return True

    def _read_name_constraints(self, value: asn1.Value) -> bool:
        permitted, excluded = (_bases(value[kind] or []) for kind in ("permitted", "excluded"))
        if not permitted and not excluded:
            raise Malformed("empty name constraints extension")
        self.name_constraints = _subtrees(permitted), _subtrees(excluded)
        return all(tag in (_EMAIL, _DNS, _URI, _IP) for tag, _ in permitted + excluded)


_KNOWN_EXTENSIONS = {  # with the names of openssl's configuration files
    "2.5.29.14": ("subjectKeyIdentifier", asn1.OCTETS),
    "2.5.29.15": ("keyUsage", asn1.KEY_USAGE),
    "2.5.29.17": ("subjectAltName", asn1.RAW_LIST),
    "2.5.29.19": ("basicConstraints", asn1.BASIC_CONSTRAINTS),
    "2.5.29.30": ("nameConstraints", asn1.NAME_CONSTRAINTS),
    "2.5.29.31": ("crlDistributionPoints", asn1.DISTRIBUTION_POINTS),
    "2.5.29.32": ("certificatePolicies", asn1.POLICIES),
    "2.5.29.33": ("policyMappings", asn1.POLICY_MAPPINGS),
    "2.5.29.35": ("authorityKeyIdentifier", asn1.RAW_LIST),
    "2.5.29.36": ("policyConstraints", asn1.POLICY_CONSTRAINTS),
    "2.5.29.37": ("extendedKeyUsage", asn1.OID_LIST),
    "2.5.29.54": ("inhibitAnyPolicy", asn1.INTEGER),
    "1.3.6.1.5.5.7.1.1": ("authorityInfoAccess", asn1.ACCESS_DESCRIPTIONS),
}
_NEW_IN_ETCD_36 = ("policyMappings", "policyConstraints", "inhibitAnyPolicy")
_NEVER_CRITICAL = ("subjectKeyIdentifier", "authorityKeyIdentifier", "authorityInfoAccess")


# -- General names.  These functions raise ValueError.


def _alt_names(general_names: Iterable[bytes]) -> AltNames:
    names = AltNames()
    for tag, contents in map(asn1.tag_and_contents, general_names):
        if tag == _DNS:
            names.dns_names.append(_ascii(contents))
            names.hosts.append(names.dns_names[-1])
        elif tag == _IP:
            names.addresses.append(ipaddress.ip_address(contents))
            names.hosts.append(str(names.addresses[-1]))
        elif tag == _EMAIL:
            names.emails.append(_ascii(contents))
        elif tag == _URI:
            names.uris.append(_ascii(contents))
            uri_host(names.uris[-1])  # only to validate its syntax
    return names


def _bases(subtrees: list[list[bytes]]) -> list[tuple[int, bytes]]:
    """Return the general name of each subtree.  Go ignores their minimum and maximum."""
    if not all(subtrees):
        raise ValueError("invalid nameConstraints")
    return [asn1.tag_and_contents(subtree[0]) for subtree in subtrees]


def _subtrees(bases: Iterable[tuple[int, bytes]]) -> Subtrees:
    subtrees = Subtrees()
    for tag, contents in bases:
        if tag == _DNS:
            subtrees.dns_domains.add(_domain(contents))
        elif tag == _IP:
            subtrees.networks.append(_network(contents))
        elif tag == _EMAIL and b"@" in contents:
            subtrees.mailboxes.add(parse_mailbox(_ascii(contents)))
        elif tag == _EMAIL:
            subtrees.email_domains.add(_domain(contents))
        elif tag == _URI:
            if parse_ip(_ascii(contents)) is not None:
                raise ValueError("a URI constraint cannot be an IP address")
            subtrees.uri_domains.add(_domain(contents))
    return subtrees


def _domain(contents: bytes) -> str:
    domain = _ascii(contents)
    if domain == "." or not is_domain(domain.removeprefix(".")):
        raise ValueError(f"failed to parse name constraint {domain!r}")
    return domain.lower()


def _network(contents: bytes) -> IPNetwork:
    """Parse an address that is followed by its mask."""
    if len(contents) not in (8, 32):
        raise ValueError(f"IP constraint contained value of length {len(contents)}")
    size = len(contents) // 2
    mask = f"{int.from_bytes(contents[size:]):0{size * 8}b}"
    if "01" in mask:
        raise ValueError("IP constraint contained invalid mask")
    return ipaddress.ip_network((contents[:size], mask.count("1")), strict=False)


def _ascii(contents: bytes) -> str:
    if not contents.isascii():
        raise ValueError(f"the name {contents!r} is not ASCII")
    return contents.decode()
