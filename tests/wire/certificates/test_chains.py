"""The limits that a CA sets, at each depth of a chain.  Source: RFC 5280 §6.1."""

import pytest

from tests.wire.certificates import forge as f
from tests.wire.certificates.cases import (
    CA,
    PAST,
    Sample,
    below,
    leaf,
    of_a_leaf,
    of_a_namesake,
    root,
)
from tests.wire.certificates.verification import is_accepted, verify
from trioetcd.wire.certificates import verification
from trioetcd.wire.certificates.certificate import Certificate
from trioetcd.wire.certificates.constraints import has_domain, satisfies_policies
from trioetcd.wire.certificates.verification import CertificateRejected, Roots

ROOT = f.authority("root")
POLICIES = {"a": "1.2.1", "b": "1.2.2", "c": "1.2.3", "*": f.ANY_POLICY}


def with_policies(words: str) -> Certificate:
    """`a` asserts a policy and `a>b` maps it, `NAME=1` sets a limit, and `self` is self-issued."""
    split = words.split()
    limits = {word.split("=")[0]: int(word.split("=")[1]) for word in split if "=" in word}
    extensions = [
        f.policies(*(POLICIES[word] for word in split if word in POLICIES)),
        f.policy_constraints(limits.get("require"), limits.get("mapping")),
        *(f.policy_mapping(*map(POLICIES.get, word.split(">"))) for word in split if ">" in word),
        f.inhibit_any_policy(limits["any"]) if "any" in limits else b"",
    ]
    return Certificate(
        f.make("CA", None if "self" in split else ROOT, *extensions, key=ROOT.key).der
    )


@pytest.mark.parametrize(
    ("valid", "invalid"),
    [
        ("require=1", "require=0"),
        ("a require=0", "a | b require=0"),
        ("require=2 |", "require=1 |"),
        ("require=-1 |", "require=0 |"),
        ("require=3 | |", "require=2 | |"),
        ("require=2 | self |", "require=2 | require=9 |"),
        ("a b | b c | b require=0", "a b | b c | c require=0"),
        ("* | * | a require=0", "* | | a require=0"),
        ("a | * | * require=0", "a | * | b require=0"),
        ("a a>b | b require=0", "a a>b | a require=0"),
        ("a c a>b | c require=0", "c a>b | b require=0"),
        ("a a>b | * | b require=0", "a a>b | * | a require=0"),
        ("a>* |", "a a>* |"),
        ("a a>b |", "a *>a |"),
        ("a mapping=0 a>b | b require=0", "a mapping=0 | a a>b | b require=0"),
        ("a mapping=0 | a c>b | a require=0", "a mapping=0 | a a>b | a require=0"),
        ("a mapping=1 | a self | a a>b | b require=0", "a mapping=1 | a | a a>b | b require=0"),
        ("a mapping=2 | a | a a>b | b require=0", "a mapping=0 | a | a a>b | b require=0"),
        ("a any=1 | * require=0", "a any=0 | * require=0"),
        ("a any=1 | * | a require=0", "a any=1 | a | * require=0"),
        ("a any=0 | * self | a require=0", "a any=0 | * | a require=0"),
        ("* any=2 | * | * require=0", "* any=0 | * require=0"),
    ],
)
def test_a_required_policy_must_run_from_the_first_intermediate_to_the_leaf(valid, invalid):
    ignored = with_policies("require=0")  # a root's own policies
    assert satisfies_policies([ignored])
    for text in (valid, invalid):
        chain = [*map(with_policies, reversed(text.split("|"))), ignored]
        assert satisfies_policies(chain) == (text == valid)


def chain_of(*levels: list[bytes], name: str = "leaf") -> Sample:
    """The extensions of each certificate, from the root to the leaf."""
    issued = [None]
    for depth, extensions in enumerate(levels[:-1]):
        issued.append(f.make(f"CA {depth}", issued[-1], *extensions))
    return Sample(f.make(name, issued[-1], *levels[-1]).with_others(*issued[2:]), issued[1:2])


@pytest.mark.parametrize("depth", range(3))
def test_each_ca_of_a_chain_limits_all_below_it(depth):
    def accepts(*extensions: bytes, own=()) -> bool:
        levels = [list(extensions) if at == depth else [CA] for at in range(3)]
        return is_accepted(chain_of(*levels, own, name="a.org"), "a.org")

    assert [accepts(f.basic_constraints(True, limit)) for limit in range(3)] == [
        limit >= 2 - depth for limit in range(3)
    ]
    for own in ([], [f.names("a.org")]):
        assert accepts(CA, f.name_constraints(["a.org"]), f.names("b.org"), own=own)
        assert not accepts(CA, f.name_constraints(["b.org"]), own=own)
    for limit in (f.usages(f.CLIENT), f.key_usage(f.CRL_SIGN), f.extension("1.2.3", f.NULL, True)):
        assert not accepts(CA, limit)
    assert not accepts()


@pytest.mark.parametrize("version", [1, 2])
def test_a_certificate_of_an_early_version_signs_only_as_a_root_that_does_not_deny_it(version):
    old = f.make("old", ROOT, version=version)
    sent = f.make("leaf", old).with_others(old)
    assert [is_accepted(Sample(sent, [trusted])) for trusted in (old, ROOT)] == [True, False]
    assert not is_accepted(root(f.basic_constraints(False), version=version)())


def test_the_right_key_under_another_name_is_no_issuer():
    middle = f.authority("middle", ROOT)
    renamed = f.authority("other", ROOT, key=middle.key)
    assert not is_accepted(Sample(f.make("leaf", middle).with_others(renamed), [ROOT]))


def test_a_ca_may_sign_its_own_next_key_and_each_signature_counts_once(monkeypatch):
    old = f.authority("middle", ROOT)
    new = f.authority("middle", old)
    loop = f.authority("middle", key=new.key)
    sample = Sample(f.make("leaf", new).with_others(new, new, loop, old), [ROOT])
    monkeypatch.setattr(verification, "MAX_SIGNATURE_CHECKS", 3)
    assert len(verify(sample).certificates) == 4
    monkeypatch.setattr(verification, "MAX_SIGNATURE_CHECKS", 2)
    with pytest.raises(CertificateRejected, match="too many signatures"):
        verify(sample)


@pytest.mark.parametrize(
    ("sample", "cause"),
    [
        (root(CA, **PAST), "expired"),
        (root(CA, compressed=True), "compressed"),
        (leaf(f.extension("1.2.3", f.NULL, True)), "1.2.3"),
        (leaf(san=f.names("ü")), "ASCII"),
        (leaf(key="RSA-768"), "too weak: leaf: the RSA key has 768 bits"),
        (below(digest="SHA1"), r"too weak: CA \d+: the signature is made with SHA-1"),
        (of_a_leaf, "no CA"),
        (of_a_namesake, "unknown authority"),
        (below(f.name_constraints(["b"]), own=[f.names("A.org")]), "A.org"),
        (below(f.name_constraints(["b"]), own=[f.names("a..b")]), "a..b"),
        (below(f.name_constraints(["uri:b"]), own=[f.names("uri:s://a/")]), "s://a/"),
    ],
)
def test_a_rejection_names_its_cause(sample, cause):
    with pytest.raises(CertificateRejected, match=cause):
        verify(sample())


@pytest.mark.parametrize(
    ("name", "excluded", "is_allowed"),
    [
        ("*.b.org", "a.b.org", False),
        ("c.b.org", "a.b.org", True),
        ("*.b.org", "a.c.org", True),
        ("*", "a", True),
    ],
)
def test_only_a_wildcard_is_excluded_for_a_sibling(name, excluded, is_allowed):
    assert (
        is_accepted(below(f.name_constraints((), [excluded]), own=[f.names(name)])()) == is_allowed
    )


def test_a_mailbox_outside_the_permitted_domains_is_rejected():
    assert not is_accepted(below(f.name_constraints(["email:b"]), own=[f.names("email:b@c")])())


def test_a_uri_without_a_domain_is_deprecated_only_below_name_constraints():
    assert not any(map(has_domain, ["s://[::1]", "s://a.:1", "s://10.0.0.1", "urn:a"]))
    urn = f.names("uri:urn:a")
    assert not verify(chain_of([CA], [urn])).deprecations
    [deprecation] = verify(sample := chain_of([CA, f.name_constraints(["a"])], [urn])).deprecations
    assert deprecation.certificate.der == sample.sent.der


def test_a_deprecated_intermediate_is_reported_once():
    assert len(verify(below(serial=-1)()).deprecations) == 1


def test_roots_are_listed_without_repetitions():
    one, namesake, other = (Certificate(f.authority(name).der) for name in "aab")
    roots = Roots([one, namesake, other, Certificate(one.der)])
    assert (roots.all(), roots.one_per_name()) == ([one, namesake, other], [one, other])
