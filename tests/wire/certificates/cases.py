"""The certificate table: kinds of certificates, and the verdicts of etcd 3.5.1 and 3.6.14 on them.

Each case makes its own CAs, with unique names, so that one server can trust those of all cases.
"""

import itertools
from collections.abc import Callable
from dataclasses import dataclass
from typing import NamedTuple

from packaging.version import Version

from tests.wire.certificates import forge as f
from tests.wire.certificates.forge import BOTH, DAY, Issued, authority, make, names

HERE = names()
_numbers = itertools.count(1)
PRIVATE, POLICY, OTHER_POLICY = (f"1.3.6.1.4.1.99999.{number}" for number in (1, 2, 3))
PRINCIPAL = f.tagged(0xA0, f.oid("1.3.6.1.4.1.311.20.2.3"), f.tagged(0xA0, b"\x0c\x07a@b.lan"))
DIRECTORY = f.tagged(0xA4, f.distinguished_name(f.attribute(f.ORGANIZATION, "other")))


class Sample(NamedTuple):
    """What a peer sends, and what the other side trusts."""

    sent: Issued
    trusted: list[Issued]


@dataclass(frozen=True)
class Case:
    title: str
    make: Callable[[], Sample]
    client: bool = True  # accepted as a client's certificate
    server: bool = True  # accepted as the certificate of the server "localhost"
    only: str = ""  # the one release of etcd that accepts it, if they differ
    client_here: bool | None = None  # our verdicts, if they differ from `client` and `server`
    server_here: bool | None = None

    def verdicts(self, release: str = "") -> tuple[bool, bool]:
        """As a client's and as a server's: in a release such as "3.5", or else in trioetcd."""
        if release:
            is_known = self.only in ("", min(".".join(release.split(".")[:2]), "3.6", key=Version))
            return self.client and is_known, self.server and is_known
        return (
            self.client if self.client_here is None else self.client_here,
            self.server if self.server_here is None else self.server_here,
        )


def rejected(title: str, sample: Callable[[], Sample]) -> Case:
    return Case(title, sample, client=False, server=False)


def hole(title: str, sample: Callable[[], Sample]) -> Case:
    """A case that only etcd 3.5 accepts, and trioetcd does not."""
    return Case(title, sample, only="3.5", client_here=False, server_here=False)


def ca(issuer: Issued | None = None, *extensions: bytes, **options: object) -> Issued:
    return authority(f"CA {next(_numbers)}", issuer, *extensions, **options)


def leaf(*extensions: bytes, san: bytes = HERE, name: str | bytes = "leaf", **options: object):
    """A certificate of an ordinary root."""

    def sample() -> Sample:
        root = ca(key=options.get("root_key", "P-256"))
        own = {key: value for key, value in options.items() if key != "root_key"}
        return Sample(make(name, root, *filter(None, [san]), *extensions, **own), [root])

    return sample


def named(*attributes: bytes):
    return leaf(name=f.distinguished_name(*attributes))


def root(*extensions: bytes, **options: object):
    """An ordinary certificate of a root with exactly these extensions."""

    def sample() -> Sample:
        trusted = make(f"CA {next(_numbers)}", None, *extensions, **options)
        return Sample(make("leaf", trusted, names(), BOTH), [trusted])

    return sample


def below(*extensions: bytes, own=(HERE,), above=(), name="leaf", **options: object):
    """A certificate with the extensions `own`, of an intermediate, of a root with `above`."""

    def sample() -> Sample:
        trusted = ca(None, *above)
        middle = ca(trusted, *extensions, **options)
        return Sample(make(name, middle, *own).with_others(middle), [trusted])

    return sample


def of_a_trusted_weak_intermediate() -> Sample:
    middle = ca(ca(), digest="SHA1")
    return Sample(make("leaf", middle, HERE).with_others(middle), [middle])


def constrained(permitted=(), excluded=(), also=()):
    """For this machine and the names `also`, below a CA with name constraints."""
    own = [names("localhost", "127.0.0.1", *also)]
    return below(f.name_constraints(permitted, excluded), own=own)


def arranged(sent: str, trusted: str = "root", issuer_key_id: bytes = b"first"):
    """A certificate of `middle`, sent with some CAs of a rotation, of which some are trusted."""

    def sample() -> Sample:
        old, new = ca(), ca()
        middle = ca(old, f.key_id(b"first"))

        def again(issuer: Issued, *extensions: bytes, **options: object) -> Issued:
            return authority(middle.subject, issuer, *extensions, key=middle.key, **options)

        cas = {
            "root": old,
            "new-root": new,
            "link": authority(new.subject, old, key=new.key),
            "back-link": authority(old.subject, new, key=old.key),
            "middle": middle,
            "crossed": again(new, ends=400 * DAY),
            "renewed": again(old, f.key_id(b"first")),
            "new-id": again(old, f.key_id(b"second")),
            "future": again(old, begins=7 * DAY, ends=400 * DAY),
            "expired": again(old, begins=-9 * DAY, ends=-DAY),
            "limited": again(old, f.name_constraints(["example.org"]), ends=400 * DAY),
            "namesake": authority(middle.subject, old),
            "malformed": ca(old, f.extension("2.5.29.37", b"\x04\x00")),
        }
        always = middle if issuer_key_id == b"first" else None
        own = make("leaf", middle, names(), f.issuer_key_id(issuer_key_id, always))
        others = (cas[name] for name in sent.split())
        return Sample(own.with_others(*others), [cas[name] for name in trusted.split()])

    return sample


def renewed_root(key_id: bytes):
    def sample() -> Sample:
        old = ca(None, f.key_id(b"first"))
        new = authority(old.subject, None, f.key_id(key_id), key=old.key)
        return Sample(make("leaf", old, names(), f.issuer_key_id(b"first", old)), [new])

    return sample


def self_signed(*extensions: bytes):
    def sample() -> Sample:
        own = make(f"self-signed {next(_numbers)}", None, names(), *extensions)
        return Sample(own, [own])

    return sample


def self_signed_and_renewed() -> Sample:
    old = ca(None, names())
    return Sample(authority(old.subject, None, names(), key=old.key), [old])


def trusted_itself() -> Sample:
    own = make("leaf", ca(), names())
    return Sample(own, [own])


def of_a_namesake() -> Sample:
    trusted = ca()
    return Sample(make("leaf", authority(trusted.subject), names()), [trusted])


def of_a_leaf() -> Sample:
    trusted = ca()
    middle = make("no CA", trusted, f.basic_constraints(False), names())
    return Sample(make("leaf", middle, names()).with_others(middle), [trusted])


def too_deep() -> Sample:
    trusted = ca(path_length=0)
    middle = ca(trusted)
    return Sample(make("leaf", middle, names()).with_others(middle), [trusted])


CA = f.basic_constraints()
PAST = {"begins": -9 * DAY, "ends": -DAY}
LOCAL = ["localhost", "127.0.0.0/8"]
REQUIRE_POLICY = f.policy_constraints(require=0)
FALLBACK = {"server": False, "server_here": True}

USAGES = [
    Case("server and client authentication", leaf(BOTH)),
    Case("no extended key usage", leaf()),
    Case("empty extended key usage", leaf(f.usages())),
    Case("any extended key usage", leaf(f.usages(f.ANY_USAGE))),
    Case("client authentication alone", leaf(f.usages(f.CLIENT)), server=False),
    Case("server authentication alone", leaf(f.usages(f.SERVER)), client=False),
    rejected("code signing alone", leaf(f.usages(f.CODE))),
    Case("a root for server authentication alone", root(CA, f.usages(f.SERVER)), client=False),
    Case("keyEncipherment; RSA", leaf(f.key_usage(f.KEY_ENCIPHERMENT), key="RSA-2048")),
    Case("keyEncipherment; EC", leaf(f.key_usage(f.KEY_ENCIPHERMENT))),
    Case("keyAgreement; EC", leaf(f.key_usage(f.AGREEMENT))),
    Case("contentCommitment", leaf(f.key_usage(f.COMMITMENT))),
    Case("keyCertSign alone", leaf(f.key_usage(f.CERT_SIGN))),
    Case("digitalSignature and encipherOnly", leaf(f.key_usage(f.SIGNATURE, f.ENCIPHER_ONLY))),
    Case("key usage without a bit", leaf(f.key_usage())),
    Case("Netscape's type: server", leaf(f.extension("2.16.840.1.113730.1.1", b"\3\2\6\x40"))),
]
KEYS = [
    hole("RSA, 768 bits", leaf(key="RSA-768")),
    Case("RSA, 1,024 bits", leaf(key="RSA-1024")),
    Case("P-384", leaf(key="P-384")),
    Case("P-521", leaf(key="P-521")),
    Case("Ed25519", leaf(key="Ed25519")),
    rejected("Ed448", leaf(key="Ed448")),
    rejected("a compressed point", leaf(compressed=True)),
    hole("a root of RSA, 768 bits", root(CA, key="RSA-768")),
    hole("an intermediate of RSA, 768 bits", below(key="RSA-768")),
    Case("a root of RSA, 1,024 bits", root(CA, key="RSA-1024")),
    Case("a root of P-224", root(CA, key="P-224")),
    Case("a root of Ed25519", root(CA, key="Ed25519")),
    rejected("a root of Ed448", root(CA, key="Ed448")),
    rejected("an intermediate of secp256k1", below(key="secp256k1")),
    rejected("an intermediate of brainpool", below(key="brainpool")),
    hole("signed with SHA-1", leaf(digest="SHA1")),
    hole("signed with SHA-1 and RSA", leaf(digest="SHA1", root_key="RSA-2048")),
    hole("an intermediate signed with SHA-1", below(digest="SHA1")),
    Case("a trusted intermediate signed with SHA-1", of_a_trusted_weak_intermediate),
    Case("a root signed with SHA-1", root(CA, digest="SHA1")),
    rejected("signed with SHA-224", leaf(digest="SHA224")),
    Case("signed with RSASSA-PSS", leaf(root_key="RSA-2048", salt=32)),
    rejected("RSASSA-PSS with a short salt", leaf(root_key="RSA-2048", salt=20)),
    Case("ECDSA with NULL parameters", leaf(parameters=f.NULL)),
]
NAMES = [
    Case("no names but a common name", leaf(san=b"", name="localhost"), **FALLBACK),
    Case(
        "a common name and an address", leaf(san=names("127.0.0.1"), name="localhost"), server=False
    ),
    Case("a common name and a URI", leaf(san=names("uri:a://b/c"), name="localhost"), server=False),
    Case("names of other hosts", leaf(san=names("a.example.org", "127.0.0.1")), server=False),
    Case("a name in capitals", leaf(san=names("LOCALHOST", "127.0.0.1"))),
    Case("a name with a NUL", leaf(san=names("localhost\0.a.org", "127.0.0.1")), server=False),
    Case("a name with a final dot", leaf(san=names("localhost.", "127.0.0.1")), server=False),
    Case("no subject, and critical names", leaf(san=names(critical=True), name=f.sequence())),
    Case("a Windows user's principal name", leaf(san=names(PRINCIPAL)), server=False),
    rejected("a critical principal name", leaf(san=names(PRINCIPAL, critical=True))),
    rejected("a name that is not ASCII", leaf(san=names("localhost", "bücher.example"))),
    rejected("an address of five bytes", leaf(san=names("localhost", f.tagged(0x87, bytes(5))))),
    rejected("a URI with a bad port", leaf(san=names("localhost", "uri:https://a:b/"))),
    Case("* in a PrintableString", named(f.attribute(f.CN, "*.example.org", f.PRINTABLE))),
    Case("& in a PrintableString", named(f.attribute(f.ORGANIZATION, "A & B", f.PRINTABLE))),
    rejected("_ in a PrintableString", named(f.attribute(f.CN, "a_b", f.PRINTABLE))),
    Case("Latin-1 in a T61String", named(f.attribute(f.CN, b"M\xfcnchen", f.T61))),
    Case("a BMPString", named(f.attribute(f.CN, "ü".encode("utf-16-be"), f.BMP))),
    Case("a set that is not sorted", named(f.attribute(f.CN, "long") + f.attribute(f.CN, "a"))),
    Case("a country of three letters", named(f.attribute("2.5.4.6", "USA", f.PRINTABLE))),
]
ENCODINGS = [
    Case("version 1", leaf(san=b"", version=1), server=False),
    Case("serial number 0", leaf(serial=0)),
    Case("a serial number of 30 bytes", leaf(serial=1 << 235)),
    Case("a negative serial number", leaf(serial=-128), only="3.5"),
    Case("expires in 9999", leaf(ends=f.tagged(0x18, b"99991231235959Z"))),
    Case("a root's time without seconds", root(CA, begins=f.tagged(0x17, b"2001010000Z"))),
    Case("a time with a zone", leaf(begins=f.tagged(0x17, b"200101000000+0100"))),
    rejected("a time with a fraction", leaf(begins=f.tagged(0x18, b"20200101000000.5Z"))),
    Case("CA:FALSE with a path length", leaf(f.basic_constraints(False, 0))),
    Case("CA:FALSE written out", leaf(f.extension("2.5.29.19", f.sequence(f.FALSE)))),
    Case("critical:FALSE written out", leaf(f.extension("2.5.29.19", f.sequence(), f.FALSE))),
    rejected("TRUE written as 1", leaf(f.extension("2.5.29.19", f.sequence(), b"\1\1\1"))),
    rejected("a padded length", leaf(f.extension("2.5.29.19", b"\x30\x81\x00"))),
    Case("an empty issuerAltName", leaf(f.extension("2.5.29.18", f.sequence()))),
    Case("a private extension", leaf(f.extension(PRIVATE, b"anything"))),
    rejected("a critical private extension", leaf(f.extension(PRIVATE, f.NULL, True))),
    rejected("an extension with a huge number", leaf(f.extension(f"2.25.{1 << 100}", f.NULL))),
    Case(
        "a key identifier that is marked critical", leaf(f.key_id(b"id", critical=True)), only="3.5"
    ),
    hole("the same extension appears twice", leaf(*[f.extension(PRIVATE, f.NULL)] * 2)),
]
CHAINS = [
    Case("the root was renewed", renewed_root(b"first")),
    Case("the root was renewed with another key id", renewed_root(b"second")),
    Case("self-signed and trusted", self_signed(f.basic_constraints(False), BOTH)),
    Case("self-signed and trusted, without basic constraints", self_signed()),
    Case("self-signed and renewed; the old one is trusted", self_signed_and_renewed, only="3.5"),
    Case("trusted itself, and not its CA", trusted_itself),
    Case("a root of version 1", root(version=1)),
    rejected("a root without basic constraints", root(f.key_id(b"1"))),
    rejected("a root without keyCertSign", root(CA, f.key_usage(f.SIGNATURE))),
    Case("a root with path length 0", root(f.basic_constraints(True, 0))),
    rejected("an intermediate below path length 0", too_deep),
    Case("the root is in the file twice", arranged("middle", "new-root root root")),
    Case("intermediate sent", arranged("middle")),
    rejected("intermediate missing", arranged("")),
    Case("intermediate among the trusted", arranged("", "root middle")),
    Case("the intermediate alone is trusted", arranged("", "middle")),
    rejected("intermediate expired", arranged("expired")),
    Case("intermediate renewed", arranged("renewed")),
    Case("intermediate renewed with another key id", arranged("new-id")),
    Case("an issuer's key id that none has", arranged("middle", issuer_key_id=b"other")),
    Case("intermediate next to its future renewal", arranged("future middle")),
    Case("intermediate next to its expired predecessor", arranged("expired middle")),
    Case("intermediate next to a constrained renewal", arranged("limited middle")),
    Case("intermediate next to a namesake", arranged("namesake middle")),
    Case("intermediate signed by both roots", arranged("crossed middle")),
    Case("rollover with a link certificate", arranged("crossed new-root link")),
    Case("roots that sign each other", arranged("back-link link crossed root", "root")),
    rejected("an unused certificate that is malformed", arranged("middle malformed")),
    rejected("expired", leaf(**PAST)),
    rejected("not yet valid", leaf(begins=DAY)),
    rejected("the root has expired", root(CA, **PAST)),
    rejected("of a root that is not trusted", arranged("middle root", "new-root")),
    rejected("of a namesake of the root", of_a_namesake),
    rejected("signed by a certificate that is no CA", of_a_leaf),
]
CONSTRAINTS = [
    Case("name constraints that permit it", constrained(LOCAL)),
    rejected("name constraints that do not permit it", constrained(["example.org"])),
    rejected("name constraints that exclude it", constrained(excluded=["127.0.0.0/8"])),
    Case("a network with host bits", constrained(["127.0.0.9/8"])),
    hole(
        "a wildcard that matches a name which the CA excludes",
        constrained((), ["a.b.org"], also=["*.b.org"]),
    ),
    hole(
        "an intermediate's own name is not permitted",
        below(names("a.org"), above=[f.name_constraints(LOCAL)]),
    ),
    Case(
        "a URN name, issued by a CA with name constraints",
        constrained(LOCAL, also=["uri:urn:a"]),
        only="3.5",
    ),
    rejected("a URN below constraints on URIs", constrained((), ["uri:a"], also=["uri:urn:a"])),
    rejected("an email without @, below constraints", constrained(LOCAL, also=["email:a"])),
    rejected("critical constraints on directory names", constrained([DIRECTORY])),
    Case(
        "optional constraints on directory names",
        below(f.name_constraints([DIRECTORY], critical=False)),
    ),
    Case(
        "a common name within the constraints",
        below(f.name_constraints(LOCAL), own=(), name="localhost"),
        **FALLBACK,
    ),
    Case(
        "a common name outside the constraints",
        below(f.name_constraints(["example.org"]), own=(), name="localhost"),
        server=False,
    ),
    Case("critical inhibitAnyPolicy", below(f.inhibit_any_policy(0)), only="3.6"),
    Case(
        "a required policy",
        below(REQUIRE_POLICY, f.policies(POLICY), own=[names(), f.policies(POLICY)]),
        only="3.6",
    ),
    Case(
        "a required policy that is mapped",
        below(
            *(REQUIRE_POLICY, f.policies(POLICY), f.policy_mapping(POLICY, OTHER_POLICY)),
            own=[names(), f.policies(OTHER_POLICY)],
        ),
        only="3.6",
    ),
    rejected("a required policy is missing", below(REQUIRE_POLICY, f.policies(POLICY))),
    Case(
        "a policy is missing; the requirement is not critical",
        below(f.policy_constraints(require=0, critical=False)),
        only="3.5",
    ),
    rejected("SHA-1 and critical inhibitAnyPolicy", below(f.inhibit_any_policy(0), digest="SHA1")),
]
CASES = USAGES + KEYS + NAMES + ENCODINGS + CHAINS + CONSTRAINTS
