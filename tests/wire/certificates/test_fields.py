"""Each field of a certificate, at the limits of what it may hold."""

from datetime import UTC, datetime, timedelta

import pytest
from cryptography.hazmat.primitives.asymmetric import x25519

from tests.wire.certificates import forge as f
from tests.wire.certificates.cases import PRINCIPAL, Sample
from tests.wire.certificates.verification import is_accepted
from trioetcd.wire.certificates import asn1, names
from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.certificate import (
    MAX_CACHED_BYTES,
    Certificate,
    Extensions,
    certificates_in,
    parse_certificate,
)
from trioetcd.wire.certificates.flaws import deprecation_warning, flaws_for, replacement_command
from trioetcd.wire.certificates.keys import (
    parse_public_key,
    parse_signature_algorithm,
    private_key_in,
)
from trioetcd.wire.certificates.pem import certificate_blocks, flaw_of, pem_blocks
from trioetcd.wire.certificates.revocation import revoked_serials
from trioetcd.wire.certificates.verification import Purpose, deprecations_of

ROOT = f.authority("root")
RSA = "1.2.840.113549.1.1.1"
SECOND = timedelta(seconds=1)


def outcome(function, *arguments):
    """The function's result, or the class of the error with which it rejects its input."""
    try:
        return function(*arguments)
    except ValueError as error:
        message, kind = str(error), type(error)
    assert "None" not in message
    return kind


def leaf(*extensions: bytes, name: str | bytes = "leaf", **options) -> Certificate:
    return Certificate(f.make(name, ROOT, *extensions, **options).der)


@pytest.mark.parametrize(
    ("tag", "text", "expected"),
    [
        (0x17, b"491231235958Z", (2049, 12, 31, 23, 59, 58)),
        (0x17, b"5001020304Z", (1950, 1, 2, 3, 4)),
        (0x17, b"200102200405+1130", (2020, 1, 2, 8, 34, 5)),
        (0x18, b"20600102030405-0115", (2060, 1, 2, 4, 19, 5)),
        (0x18, b"00000102030405Z", (1, 1, 2, 3, 4, 5)),
        (0x17, b"200230000000Z", None),
        (0x18, b"99991231235959-0100", None),
        (0x0C, b"200101000000Z", None),
    ],
)
def test_a_time_is_read_in_utc(tag, text, expected):
    assert outcome(asn1.time, f.tagged(tag, text)) == (
        datetime(*expected, tzinfo=UTC) if expected else Malformed
    )


def test_a_certificate_is_valid_at_both_ends_of_its_period_and_no_longer():
    certificate = leaf(begins=0 * SECOND, ends=SECOND)
    for seconds, flaws in ((-1, ["notBefore"]), (0, []), (1, []), (2, ["notAfter"])):
        now = f.NOW + seconds * SECOND
        assert certificate.is_valid_at(now) == (not flaws)
        assert [one.field for one in flaws_for(certificate, Purpose.CLIENT, now)] == flaws


@pytest.mark.parametrize(
    ("attributes", "common_name", "shown"),
    [
        ([(f.CN, "a"), (f.CN, "b"), (f.CN, "c"), (f.ORGANIZATION, "root")], "c", "c"),
        ([(f.CN, "a"), (f.CN, "root", f.VISIBLE)], "a", "a"),
        ([(f.CN, "root\0")], "root\0", r"root\x00"),
        ([(f.CN, "a\nb")], "a\nb", r"a\nb"),
        ([(f.CN, "a\0".encode("utf-16-be"), f.BMP)], "a", "a"),
        ([(f.ORGANIZATION, "root"), ("2.5.4.7", "b"), (f.CN, "")], "", "O=root,2.5.4.7=b"),
        ([(f.CN, "a\\b")], "a\\b", "a\\b"),
        ([], "", "no name"),
        ([(f.CN, b"\xff")], Malformed, "no name"),
    ],
)
def test_the_user_is_the_last_common_name_exactly_as_it_is_written(attributes, common_name, shown):
    certificate = leaf(name=f.distinguished_name(*(f.attribute(*one) for one in attributes)))
    assert outcome(lambda: certificate.owner.common_name) == common_name
    assert (certificate.display_name, str(certificate.issuer_name)) == (shown, "root")


def test_alternative_names_are_kept_by_type_and_in_order():
    hosts = ["a", "::1", "b", "10.0.0.1", "c", "10.0.0.2"]
    certificate = leaf(f.names(*hosts, "email:x@y", "uri:s://z"))
    found, owner = certificate.extensions.alt_names, certificate.owner
    assert (found.hosts, found.emails, found.uris) == (hosts, ["x@y"], ["s://z"])
    assert owner == ("leaf", tuple(hosts[::2]), tuple(hosts[1::2]))
    assert "a, b, c, ::1, 10.0.0.1, 10.0.0.2" in owner.mismatch("d")


@pytest.mark.parametrize(
    ("host", "pattern", "matches"),
    [
        ("a b", "A B", True),
        ("a b", "a c", False),
        ("k", "\u212a", False),
        (".", ".", False),
        ("*.a", "*.a", True),
        ("a.", "a.", True),
        ("a", "*.", False),
        ("[::12", "", False),
        ("1::1]", "", False),
    ],
)
def test_an_odd_name_matches_only_itself(host, pattern, matches):
    assert names.OwnerNames("", (pattern,), ("::1",)).matches(host) is matches


@pytest.mark.parametrize(
    ("uri", "host"),
    [
        *(
            ("s://u:p@a.b:1/c%20?%#d", "a.b"),
            ("s://[::1]", "[::1]"),
            ("s://a:b:1", "a:b"),
            ("s://a.:1", "a."),
        ),
        *(("urn:a:%", ""), ("a/b:c/d", ""), ("//a#\n#", "a")),
        *(
            (uri, ValueError)
            for uri in ("s://a b", "s://a:b", "s://a..b", "s://a.", "s://a/\n", "1:a/b")
        ),
        *((uri, ValueError) for uri in ("s://%@a", "s://a/%", "s://a#%", "a%")),
    ],
)
def test_the_host_of_a_uri(uri, host):
    assert outcome(names.uri_host, uri) == host


def test_a_mailbox_is_unquoted_and_only_its_domain_ignores_case():
    mailboxes = {
        "A@B": ("A", "b"),
        r'"a\"@"@b': ('a"@', "b"),
        '""@b': ("", "b"),
        "a@b..c": ValueError,
    }
    assert {one: outcome(names.parse_mailbox, one) for one in mailboxes} == mailboxes


@pytest.mark.parametrize(
    "extension",
    [
        f.basic_constraints(True, -1),
        f.basic_constraints(True, 2**63),
        f.names("uri:a://b", "uri:a://b", "uri:a://b:c"),
        f.names(b"\x9f\x21\x00"),
        f.name_constraints(),
        *(
            f.name_constraints([name])
            for name in (".", "a..b", "..a", "uri:10.0.0.1", "email:a b@c")
        ),
        f.name_constraints([b""]),
        f.name_constraints([f.tagged(0x87, bytes(9))]),
        f.name_constraints([f.tagged(0x87, bytes(7), b"\1")]),
        f.extension(
            "2.5.29.30", f.sequence(f.tagged(0xA0, f.sequence(f.general_name("a")))) + f.NULL
        ),
        f.extension("2.5.29.19", f.NULL),
        f.NULL,
    ],
    ids=bytes.hex,
)
def test_a_malformed_extension_is_rejected(extension):
    assert outcome(Extensions, f.sequence(extension)) is Malformed


@pytest.mark.parametrize(
    ("extension", "rejected_by"),
    [
        (f.basic_constraints(True, 2**63 - 1), ""),
        (f.extension("2.5.29.19", f.sequence() + f.NULL), "3.5"),
        (f.policies(f"1.2.{2**31 - 1}"), ""),
        (f.policies(f"1.2.{2**31}"), "3.5"),
        (f.inhibit_any_policy(0) + f.policies("1.2"), "3.5"),
        (f.policies("1.2", "1.2"), "3.6"),
    ],
    ids=range(6),
)
def test_an_extension_that_only_one_release_rejects(extension, rejected_by):
    found = Extensions(f.sequence(extension, f.BOTH))
    assert "3.5" * found.rejected_by_etcd_35 + "3.6" * len(found.rejected_by_etcd_36) == rejected_by


@pytest.mark.parametrize(
    ("extension", "is_handled"),
    [
        (f.names("a", critical=True), True),
        (f.names(PRINCIPAL, critical=True), False),
        (f.name_constraints(["a"], [PRINCIPAL]), False),
        (f.name_constraints([PRINCIPAL], ["a"]), False),
    ],
    ids=range(4),
)
def test_a_critical_extension_must_have_names_that_are_understood(extension, is_handled):
    assert (not Extensions(f.sequence(extension)).unhandled_critical) == is_handled


def test_both_names_and_the_key_must_be_well_formed_even_in_an_unused_certificate():
    odd = f.make(f.NULL, ROOT)
    for one in (odd, f.make("a", odd), f.make("a", compressed=True)):
        assert outcome(Certificate(one.der).parse_all) is Malformed
        assert not is_accepted(Sample(f.make("leaf", ROOT).with_others(one), [ROOT]))


def test_a_file_yields_only_its_well_formed_certificates():
    before, algorithm, after = ROOT.der.rpartition(f.Signer(ROOT.key).algorithm)
    two_algorithms = before + algorithm[:-1] + b"\3" + after
    bad = two_algorithms, f.make("a", version=4).der, f.NULL, f.Signer(ROOT.key).signed(f.NULL)
    assert {outcome(Certificate, der) for der in bad} == {Malformed}
    good = [f.make("a", version=version).der for version in (1, 2, 3)]
    found = certificates_in(b"".join(f.pem("X509 CERTIFICATE", der) for der in (*bad, *good)))
    assert [one.version for one in found] == [1, 2, 3]
    assert found[0] not in (found[1], good[0])


def test_only_small_certificates_are_cached():
    large = f.make("a" * MAX_CACHED_BYTES).der
    assert [parse_certificate(der) is parse_certificate(der) for der in (ROOT.der, large)] == [
        True,
        False,
    ]


# -- Keys and signatures


def key_info(algorithm: str, parameters: bytes, key: bytes) -> bytes:
    return f.sequence(f.sequence(f.oid(algorithm), parameters), f.tagged(0x03, b"\0", key))


def rsa_info(modulus: int, exponent: int = 3, parameters: bytes = f.NULL) -> bytes:
    return key_info(RSA, parameters, f.sequence(f.integer(modulus), f.integer(exponent)))


def test_the_limits_of_public_keys():
    modulus = 2**1024 - 1
    for info in (
        *(
            rsa_info(-modulus, 2**31),
            rsa_info(0, 2**31),
            rsa_info(modulus, -3),
            rsa_info(modulus, parameters=b""),
        ),
        key_info(RSA, f.NULL, f.NULL),
        key_info("1.3.101.112", f.NULL, bytes(32)),
        key_info("1.2.840.10045.2.1", b"", b"\4"),
        f.NULL,
    ):
        assert outcome(parse_public_key, info) is Malformed
    assert parse_public_key(rsa_info(modulus, 2**31 - 1)).key_size == 1024
    assert parse_public_key(rsa_info(1, 2**31 + 1)) is None


@pytest.mark.parametrize(
    "options", [{}, {"key": "Ed25519"}, {"key": "RSA-1024"}, {"key": "RSA-1024", "salt": 32}]
)
def test_a_signature_holds_only_for_its_own_body_and_key(options):
    der = f.make("alice", **options).der
    own = Certificate(der)
    strangers = [leaf(key=kind) for kind in ("P-256", "Ed25519", "RSA-768", "Ed448")]
    for _ in range(2):
        assert own.is_signed_by(own)
        assert not any(map(own.is_signed_by, strangers))
    assert not Certificate(der.replace(b"alice", b"admin")).is_signed_by(own)


def test_a_verified_signature_does_not_make_a_certificate_its_own_issuer():
    certificate = leaf()
    assert certificate.is_signed_by(Certificate(ROOT.der))
    assert not certificate.is_signed_by(certificate)


@pytest.mark.parametrize("key", ["P-256", "Ed25519", "RSA-1024"])
def test_a_signature_does_not_hold_under_the_name_of_another_scheme(key):
    signer = f.Signer(own := f.new_key(key), salt=32)
    signature = asn1.decode(signer.signed(f.NULL), asn1.SIGNED, "")["signature"]
    algorithm = parse_signature_algorithm(signer.algorithm)
    for scheme in ("RSA", "RSA-PSS", "ECDSA", "Ed25519"):
        holds = algorithm._replace(scheme=scheme).verifies(own.public_key(), signature, f.NULL)
        assert holds == (scheme == algorithm.scheme)


def pss(digest=1, mask_digest=1, mask=8, trailer=1, parameters=b"") -> bytes:
    one, other = (
        f.sequence(f.oid(f"2.16.840.1.101.3.4.2.{n}"), parameters) for n in (digest, mask_digest)
    )
    fields = (
        one,
        f.sequence(f.oid(f"1.2.840.113549.1.1.{mask}"), other),
        f.integer(32),
        f.integer(trailer),
    )
    return f.sequence(*(f.tagged(0xA0 + number, field) for number, field in enumerate(fields)))


def test_unusual_parameters_make_a_signature_algorithm_unsupported():
    def algorithm(parameters: bytes, oid: str = "1.2.840.113549.1.1.10"):
        return parse_signature_algorithm(f.sequence(f.oid(oid), parameters))

    assert algorithm(pss()).scheme == "RSA-PSS"
    short_salt = pss().replace(f.integer(32), f.integer(20))
    for parameters in (
        b"",
        pss(4, 4),
        pss(1, 2),
        pss(mask=9),
        pss(trailer=2),
        pss(parameters=f.TRUE),
        short_salt,
    ):
        assert algorithm(parameters) is None
    no_mask = f.tagged(0xA0, f.sequence(f.oid("1.2"))), f.tagged(0xA1, f.sequence(f.oid("1.2")))
    assert algorithm(f.sequence(*no_mask, f.tagged(0xA2, f.integer(32)))) is None
    assert algorithm(f.NULL, "1.3.101.112") is None


# -- Files


def test_a_private_key_that_cannot_be_used_is_rejected_with_the_cause():
    plain = f.key_pem(ROOT.key)
    for data, cause in (
        (f.pem("ENCRYPTED PRIVATE KEY", f.NULL), "encrypted"),
        (plain.replace(b"-\n", b"-\nProc-Type: 4,ENCRYPTED\n", 1), "encrypted"),
        (f.pem("PRIVATE KEY", f.NULL), "parsed"),
        (f.key_pem(x25519.X25519PrivateKey.generate()), "RSA"),
        (ROOT.pem, "no key"),
    ):
        with pytest.raises(ValueError, match=cause):
            private_key_in(data)


def test_uneven_indentation_is_recognized():
    assert "spaces" in flaw_of(b" " + ROOT.pem.replace(b"\n", b"\n  "))


def test_a_damaged_block_hides_no_later_one():
    good = f.pem("A", b"abc")
    for bad in (
        good.replace(b"END A", b"END B"),
        good.replace(b"YW", b"Y?W"),
        good.replace(b"END", b"BEGIN"),
    ):
        assert [block.der for block in pem_blocks(bad + f.pem("A", b"later"))] == [b"later"]


@pytest.mark.parametrize("size", [0, 127, 128, 256])
def test_only_a_trusted_certificate_loses_what_follows_it(size):
    der = f.sequence(bytes(size))
    assert certificate_blocks(f.pem("TRUSTED CERTIFICATE", der + b"uses")) == [der]
    assert certificate_blocks(f.pem("CERTIFICATE", der + b"uses")) == [der + b"uses"]
    assert certificate_blocks(f.pem("TRUSTED CERTIFICATE", der[:1])) == [der[:1]]


def test_a_revocation_list_needs_only_its_first_three_fields():
    signer = f.Signer(ROOT.key)
    fields = (
        signer.algorithm,
        f.NULL,
        f.time(SECOND),
        f.sequence(f.sequence(f.integer(7), f.time(SECOND))),
    )
    found = [
        outcome(revoked_serials, signer.signed(f.sequence(*fields[:size]))) for size in range(5)
    ]
    assert found == [Malformed] * 3 + [set(), {7}]
    assert outcome(revoked_serials, signer.signed(f.sequence(f.NULL * 3))) is Malformed
    assert {outcome(revoked_serials, der) for der in (b"", f.NULL, signer.signed(f.NULL))} == {
        Malformed
    }


# -- Advice


@pytest.mark.parametrize(
    ("extensions", "key", "field", "is_fatal"),
    [
        ([f.names("a")], "P-256", None, None),
        ([f.names("::1")], "P-256", None, None),
        ([], "P-256", "subjectAltName", True),
        ([f.names("ü")], "P-256", "the certificate", True),
        ([f.names(), f.extension("1.2.3", f.NULL, True)], "P-256", "1.2.3", True),
        ([f.names(), f.usages(f.CLIENT)], "P-256", "extendedKeyUsage", True),
        ([f.names(), f.key_usage(f.SIGNATURE)], "P-256", None, None),
        ([f.names(), f.key_usage(f.AGREEMENT)], "P-256", "keyUsage", False),
        ([f.names(), f.key_usage(f.KEY_ENCIPHERMENT)], "RSA-1024", "the RSA key", False),
        ([f.names()], "Ed448", "the key", True),
    ],
)
def test_a_flaw_of_a_servers_certificate_names_its_field(extensions, key, field, is_fatal):
    flaws = list(flaws_for(leaf(*extensions, key=key), Purpose.SERVER, f.NOW))
    assert [(one.field, one.is_fatal) for one in flaws] == ([(field, is_fatal)] if field else [])
    assert all(str(one).split() == [*field.split(), *one.problem.split()] for one in flaws)


@pytest.mark.parametrize("bits", [1023, 1024, 2047, 2048, 8192, 8193])
def test_the_sizes_of_rsa_keys_that_etcd_36_and_openssl_reject(bits):
    certificate = leaf()
    certificate.key_info = rsa_info(2**bits - 1)
    assert bool(deprecation_warning(certificate)) == (bits in (1023, 8193))
    flaws = [one.is_fatal for one in flaws_for(certificate, Purpose.CLIENT, f.NOW)]
    assert flaws == {1023: [True], 1024: [False], 2047: [False]}.get(bits, [])


def test_only_the_signature_of_a_root_is_exempt_from_deprecation():
    weak, odd = leaf(digest="SHA1"), f.distinguished_name(f.attribute(f.CN, "a", f.VISIBLE))
    for one in (
        weak,
        leaf(f.BOTH, version=2),
        leaf(name=odd),
        Certificate(f.make("a", f.make(odd)).der),
    ):
        [(certificate, reason)] = deprecations_of(one, is_root=False)
        assert certificate is one
        assert reason in deprecation_warning(one)
        assert bool(deprecation_warning(one, is_root=True)) == (one is not weak)
    assert deprecation_warning(Certificate(f.make("root", digest="SHA1").der)) == ""
    for one in (
        leaf(f.names("ü")),
        leaf(digest="SHA224"),
        leaf(serial=0, version=1),
        leaf(f.key_id(b"a")),
    ):
        assert deprecation_warning(one) == ""
    assert deprecation_warning(leaf(f.key_id(b"a", critical=True)))


def test_the_command_for_a_replacement_keeps_all_names():
    command = replacement_command(leaf(f.names("a", "::1"), name="my node"), ["a", "*.b"])
    assert command == "trioetcd util certs node 'my node' --hosts 'a,::1,*.b'"
    assert replacement_command(leaf(f.names("ü"))) == "trioetcd util certs client NAME"
