"""Parsing and validation of chains, without a connection."""

import random
from contextlib import suppress

import pytest

from tests.architecture.source import ROOT
from tests.wire.certificates import forge as f
from tests.wire.certificates.cases import CASES, Case, Sample, below
from tests.wire.certificates.verification import is_accepted, verify
from trioetcd.wire.certificates import asn1
from trioetcd.wire.certificates.asn1 import Malformed
from trioetcd.wire.certificates.certificate import Certificate
from trioetcd.wire.certificates.names import OwnerNames
from trioetcd.wire.certificates.revocation import revoked_serials
from trioetcd.wire.certificates.verification import (
    CertificateRejected,
)


@pytest.mark.quick(10)
@pytest.mark.parametrize("case", CASES, ids=lambda case: case.title)
def test_the_certificate_table_holds_and_only_what_etcd_36_rejects_is_deprecated(case: Case):
    sample = case.make()
    assert (is_accepted(sample), is_accepted(sample, "localhost")) == case.verdicts()
    if case.verdicts()[0]:
        chain, deprecations = verify(sample)
        assert chain[0].der == sample.sent.der
        assert chain[-1].der in [one.der for one in sample.trusted]
        assert bool(deprecations) is (case.only == "3.5")
        assert all(one.certificate in chain and one.reason for one in deprecations)


def test_the_docs_list_every_case_that_differs_from_a_release():
    page = (ROOT / "docs" / "reference" / "differences.md").read_text()

    def cell(as_client: bool, as_server: bool) -> str:
        return ("rejected", "client only", "accepted")[as_client + as_server]

    for case in CASES:
        verdicts = [case.verdicts(release) for release in ("3.5", "3.6", "")]
        row = f"| {case.title} | {' | '.join(cell(*one) for one in verdicts)} |"
        assert (row in page) is (len(set(verdicts)) > 1), row


def test_a_chain_without_deprecations_is_preferred():
    old = f.authority("root", serial=-1)
    renewed = f.authority("root", key=old.key)
    assert not verify(Sample(f.make("leaf", old), [old, renewed])).deprecations


def test_a_weak_intermediate_does_no_harm_next_to_its_renewal():
    root = f.authority("root")
    weak = f.authority("middle", root, digest="SHA1")
    renewed = f.authority("middle", root, key=weak.key)
    assert not verify(Sample(f.make("leaf", weak).with_others(weak, renewed), [root])).deprecations


def test_an_unused_certificate_that_etcd_36_cannot_parse_is_deprecated():
    unused = f.authority("unused", serial=-1)
    old, new = f.authority("old"), f.authority("new", None, f.inhibit_any_policy(1))
    [deprecation] = verify(Sample(f.make("leaf", old).with_others(unused), [old])).deprecations
    assert deprecation.certificate.der == unused.der
    assert not is_accepted(Sample(f.make("leaf", new).with_others(unused), [new]))  # nor by 3.5


@pytest.mark.slow
def test_a_mesh_of_cross_signed_cas_is_searched_only_up_to_the_limit():
    signers = [f.authority(f"CA {number}") for number in range(6)]
    others = [f.authority(one.subject, by, key=one.key) for one in signers for by in signers]
    sent = f.make("leaf", signers[0]).with_others(*others)
    with pytest.raises(CertificateRejected, match="too many signatures"):
        verify(Sample(sent, [f.authority("another")]))


def test_the_extensions_of_a_stranger_are_not_parsed(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.delattr(asn1, "EXTENSIONS")
    monkeypatch.delattr(asn1, "NAME")
    stranger = f.authority("stranger")
    namesake = f.authority("stranger", key="secp256k1")
    sent = f.make("leaf", stranger, f.names()).with_others(stranger, namesake)
    with pytest.raises(CertificateRejected, match="unknown authority"):
        verify(Sample(sent, [f.authority("root")]))


@pytest.mark.slow
def test_a_damaged_certificate_raises_only_malformed():
    extensions = f.names("a", "::1", "uri:a://b", "email:a@b"), f.name_constraints(["a", "::/0"])
    der, rng = f.authority("root", None, *extensions, f.BOTH).der, random.Random(1)
    parsed = 0
    for _ in range(300):
        damaged = bytearray(der)
        damaged[rng.randrange(len(der))] = rng.randrange(256)
        with suppress(Malformed):
            Certificate(bytes(damaged)).parse_all()
            parsed += 1
    assert 0 < parsed < 300


# -- Names


@pytest.mark.parametrize(
    ("host", "matches"),
    [
        ("a.example.org", True),
        ("A.Example.ORG.", True),
        ("w.wild.org", True),
        ("wild.org", False),
        ("x.w.wild.org", False),
        ("a b.wild.org", False),
        ("dot.org", False),
        ("\u212a.org", False),  # the Kelvin sign, whose lowercase is k
        ("::1", True),
        ("[0:0:0:0:0:0:0:1]", True),
        ("10.0.0.1", True),
        ("::ffff:10.0.0.1", True),
        ("10.0.0.2", False),
        ("cn.example.org", False),
        ("", False),
    ],
)
def test_a_certificate_matches_only_its_names(host: str, matches: bool):
    dns_names = ("a.example.org", "*.wild.org", "10.0.0.2", "dot.org.", "k.org", "*", "")
    assert OwnerNames("cn.example.org", dns_names, ("10.0.0.1", "::1")).matches(host) is matches


@pytest.mark.parametrize(
    ("name", "subtree", "is_within"),
    [
        ("a.example.org", "example.org", True),
        ("A.Example.ORG", "EXAMPLE.org", True),
        ("example.org", "example.org", True),
        ("example.org", ".example.org", False),
        ("a.example.org", ".example.org", True),
        ("notexample.org", "example.org", False),
        ("a", "", True),
        ("10.1.2.3", "10.0.0.0/8", True),
        ("11.1.2.3", "10.0.0.0/8", False),
        ("::1", "10.0.0.0/8", False),
        ("fd00::1", "fd00::/8", True),
        ("email:a@example.org", "email:example.org", True),
        ("email:a@example.org", "email:a@EXAMPLE.org", True),
        ("email:b@example.org", "email:a@example.org", False),
        ("uri:https://a.example.org:1/b", "uri:example.org", True),
        ("uri:https://a.example.com/", "uri:example.org", False),
    ],
)
def test_a_name_within_a_subtree_is_permitted_or_excluded(name: str, subtree: str, is_within: bool):
    own = [f.names(name)]
    assert is_accepted(below(f.name_constraints([subtree]), own=own)()) is is_within
    assert is_accepted(below(f.name_constraints((), [subtree]), own=own)()) is not is_within


@pytest.mark.parametrize("name", ["a..b", "uri:https://10.0.0.1/", "uri:urn:a", "email:a"])
def test_a_name_that_cannot_be_compared_with_constraints_is_rejected(name: str):
    constraints = f.name_constraints((), ["example.org", "uri:example.org"])
    assert not is_accepted(below(constraints, own=[f.names(name)])())


def test_names_of_other_types_are_not_constrained():
    constraints = f.name_constraints(["example.org"], ["10.0.0.0/8"])
    assert is_accepted(below(constraints, own=[f.names("email:a@b", "11.0.0.1")])())


# -- Revocation lists

ISSUERS = {
    "usual": f.authority("root"),
    "odd": f.authority(f.distinguished_name(f.attribute(f.CN, "*", f.PRINTABLE))),
}


@pytest.mark.parametrize("version", [1, 2])
@pytest.mark.parametrize("issuer", ISSUERS.values(), ids=ISSUERS)
def test_every_list_of_a_file_counts(issuer: f.Issued, version: int):
    revoked = [f.make("one", issuer), f.make("other", issuer, serial=-7)]
    lists = [f.revocation_list(issuer, *some, version=version) for some in ([], *zip(revoked))]
    as_pem = issuer.pem + b"".join(f.pem("X509 CRL", der) for der in lists)
    for data in (b"".join(lists), as_pem, as_pem.replace(b"\n", b"\r\n\r\n")):
        assert revoked_serials(data) == {revoked[0].serial, 7}


def test_a_file_with_a_damaged_list_is_rejected_whole():
    issuer = ISSUERS["usual"]
    der = f.revocation_list(issuer)
    good = f.pem("X509 CRL", der)
    for data in (b"", der[:-1], der + der[:9], good + good[:60], issuer.pem, issuer.der):
        with pytest.raises(Malformed):
            revoked_serials(data)
