"""Generates certificate chains from a seed: mostly valid ones, each with a few unusual features.

A seed determines everything but the keys' bits and the current time, so verdicts can be recorded.
"""

import random
from collections.abc import Sequence
from typing import Any

from tests.wire.certificates import forge as f
from tests.wire.certificates.cases import (
    DIRECTORY,
    OTHER_POLICY,
    POLICY,
    PRINCIPAL,
    PRIVATE,
    Sample,
)
from tests.wire.certificates.forge import DAY, Issued

LEAF_KEYS = ["P-384", "P-521", "Ed25519", "RSA-768", "RSA-1024", "RSA-2048", "Ed448"]
ROOT_KEYS = [*LEAF_KEYS, "P-224"]  # etcd does not start with a root that it cannot parse
INTERMEDIATE_KEYS = [*ROOT_KEYS, "secp256k1", "brainpool"]
POLICIES = [POLICY, OTHER_POLICY, f.ANY_POLICY]
NAMES = [
    *("a.example.org", "B.Example.ORG", "*.example.org", "example.org", "notexample.org"),
    *("a..example.org", "example.org.", "a b.example.org", "", "localhost\0.example.org"),
    *("10.1.2.3", "::1", "::ffff:127.0.0.1", "email:a@example.org", "email:b@a.example.org"),
    *("email:nobody", 'email:"a"@EXAMPLE.org', "email:a..b@example.org", "uri:urn:uuid:1"),
    *("uri:spiffe://example.org/a", "uri:https://u@a.example.org:1/?q", "uri:https://10.0.0.1/"),
    *("uri:https://[::1]:1/", "uri:https://example.org./", "uri:https://a/%zz", "uri::a"),
    *("uri:https://a b/", "uri:a/b c", "bücher.example", PRINCIPAL, DIRECTORY),
]
SUBTREES = [
    *("example.org", ".example.org", "a.example.org", "B.EXAMPLE.org", "org", "", "localhost"),
    *("10.0.0.0/8", "10.1.2.9/24", "0.0.0.0/0", "::/0", "email:example.org", "email:.example.org"),
    *("email:a@example.org", "uri:example.org", "uri:.example.org", DIRECTORY),
]
BAD_SUBTREES = [
    "example.org.",
    "a..org",
    "uri:10.0.0.1",
    "email:@a",
    f.tagged(0x87, b"\1\0\1\0" * 2),
]
ATTRIBUTES = [
    f.attribute(f.ORGANIZATION, "*.a & b", f.PRINTABLE),
    f.attribute(f.ORGANIZATION, b"M\xfcnchen", f.T61),
    f.attribute(f.ORGANIZATION, "ü".encode("utf-16-be"), f.BMP),
    f.attribute(f.ORGANIZATION, "system:masters") + f.attribute(f.ORGANIZATION, "dev"),
    f.attribute(f.ORGANIZATION, ""),
    f.attribute("2.5.4.6", "Germany"),
    f.attribute("2.5.4.5", "1 2", f.NUMERIC),
    f.attribute("1.2.840.113549.1.9.1", "a@example.org", f.IA5),
]
BAD_ATTRIBUTES = [
    f.attribute(f.ORGANIZATION, "a@b", f.PRINTABLE),
    f.attribute(f.ORGANIZATION, b"\xfc", f.IA5),
    f.attribute("2.5.4.5", "1a", f.NUMERIC),
    f.attribute("2.5.4.45", b"\0\1", 0x03),
]
_URL = f.general_name("uri:http://example.org/a")
_ACCESS = f.sequence(f.sequence(f.oid("1.3.6.1.5.5.7.48.1"), _URL))
EXTENSIONS = [
    f.extension(PRIVATE, b"anything"),
    f.extension(PRIVATE, f.NULL, f.FALSE),
    f.extension(PRIVATE, f.NULL, True),
    f.extension("2.5.29.18", f.sequence()),
    f.extension("2.5.29.18", f.sequence(_URL), True),
    f.extension("2.5.29.31", f.sequence(f.sequence(f.tagged(0xA0, f.tagged(0xA0, _URL)))), True),
    f.extension("1.3.6.1.5.5.7.1.1", _ACCESS),
]
BAD_EXTENSIONS = [
    f.extension("1.3.6.1.5.5.7.1.1", _ACCESS, True),
    f.extension("1.3.6.1.5.5.7.1.1", f.NULL),
    f.extension("2.5.29.31", f.sequence(f.NULL)),
    f.extension(PRIVATE, f.NULL, b"\1\1\1"),
    f.extension(f"2.25.{1 << 64}", f.NULL),
]
TIMES = [
    {"begins": -9 * DAY, "ends": -DAY},
    {"begins": DAY},
    {"begins": f.tagged(0x17, b"500101000000Z")},
    {"begins": f.tagged(0x18, b"20200101000000-0830")},
    {"ends": f.tagged(0x18, b"99991231235959Z")},
]


def generate(seed: int) -> Sample:
    return _Generator(seed).sample()


class _Generator:
    def __init__(self, seed: int) -> None:
        self._seed, self._rng = seed, random.Random(seed)
        # Features that interact are concentrated in some of the chains.
        self._theme = self._rng.choice(["names", "names", "policies", "keys", "encodings", "paths"])

    def _chance(self, theme: str = "", likely: float = 0.3) -> bool:
        return self._rng.random() < (likely if theme == self._theme else 0.02)

    def _some[T](self, choices: Sequence[T], most: int = 2) -> list[T]:
        return self._rng.sample(choices, self._rng.randint(1, most))

    def sample(self) -> Sample:
        rng = self._rng
        issuer = self._ca("root", None)
        trusted, sent = [issuer], [issuer] if self._chance("paths") else []
        other_root = f.authority(f"other root {self._seed}")
        for depth in range(rng.choice([0, 1, 1, 2, 3])):
            parent, issuer = issuer, self._ca(f"intermediate {depth}", issuer)
            sent += [] if self._chance("paths", 0.15) else [issuer]
            while self._chance("paths", 0.5):  # a renewal, or a cross-signature
                signer = rng.choice([parent, other_root])
                sent.append(self._ca("", signer, same_as=issuer))
        if self._chance("paths"):  # a link certificate, for a rollover of the root
            sent.append(self._ca("", other_root, same_as=trusted[0]))
            trusted = rng.choice([[other_root], [other_root, *trusted]])
        elif self._chance("paths", 0.15):
            trusted = [other_root]
        sent.reverse()
        if self._chance("paths", 0.6):
            rng.shuffle(sent)
        return Sample(self._leaf(issuer).with_others(*sent), trusted)

    def _leaf(self, issuer: Issued) -> Issued:
        rng, names = self._rng, ["localhost", "127.0.0.1"]
        if self._chance("names", 0.1):
            names[0] = rng.choice(["LocalHost", "*", "localhost.", "localhost\0", "dns:127.0.0.1"])
        if self._chance("names", 0.7):
            names += self._some(NAMES)
        extensions = [f.names(*names, critical=self._chance())]
        if self._chance("encodings"):
            extensions.append(f.basic_constraints(rng.random() < 0.3, rng.choice([None, 0, 1])))
        if self._chance("keys"):
            extensions.append(f.key_usage(*self._some(range(8), 3)))
        key = rng.choice(LEAF_KEYS) if self._chance("keys") else "P-256"
        return self._make(self._name("leaf", False), issuer, extensions, key)

    def _ca(self, role: str, issuer: Issued | None, same_as: Issued | None = None) -> Issued:
        rng, is_root, extensions = self._rng, issuer is None, []
        if not self._chance("paths", 0.04):
            length = rng.choice([0, 1, 2]) if self._chance("paths", 0.15) else None
            extensions.append(f.basic_constraints(not self._chance(), length))
        if rng.random() < 0.5:
            extensions.append(f.key_usage(f.SIGNATURE if self._chance() else f.CERT_SIGN))
        if self._chance("names", 0.5):
            extensions.append(self._name_constraints(is_root))
        if self._chance("names", 0.2) and not is_root:
            extensions.append(f.names(*self._some(NAMES)))
        extensions += self._policy_rules()
        if same_as is not None:
            return self._make(same_as.subject, issuer, extensions, same_as.key)
        keys = ROOT_KEYS if is_root else INTERMEDIATE_KEYS
        key = rng.choice(keys) if self._chance("keys") else "P-256"
        return self._make(self._name(role, is_root), issuer, extensions, key)

    def _name_constraints(self, is_root: bool) -> bytes:
        subtrees = self._some(SUBTREES)
        if not is_root and self._chance("names", 0.1):
            subtrees.append(self._rng.choice(BAD_SUBTREES))
        is_critical = self._rng.random() < 0.7
        if self._rng.random() < 0.5:
            return f.name_constraints((), subtrees, is_critical)
        return f.name_constraints(["localhost", "127.0.0.0/8", *subtrees], (), is_critical)

    def _policy_rules(self) -> list[bytes]:
        rng, rules, is_critical = self._rng, [], self._rng.random() < 0.8
        if self._chance("policies", 0.5):
            counts = rng.choice([0, 0, 1, 2, 3]), rng.choice([None, None, 0, 1])
            rules.append(f.policy_constraints(*counts, is_critical))
        if self._chance("policies"):
            rules.append(f.policy_mapping(*rng.choices(POLICIES, [5, 5, 1], k=2), is_critical))
        if self._chance("policies"):
            rules.append(f.inhibit_any_policy(rng.choice([0, 1, 2]), is_critical))
        return rules

    def _name(self, role: str, is_root: bool) -> bytes:
        parts = [f.attribute(f.CN, f"{role} {self._seed}")]
        if self._chance("encodings"):
            parts.insert(0, self._rng.choice(ATTRIBUTES))
        if not is_root and self._chance("encodings", 0.08):
            parts.insert(0, self._rng.choice(BAD_ATTRIBUTES))
        return f.distinguished_name(*parts)

    def _make(
        self, name: bytes, issuer: Issued | None, extensions: list[bytes], key: Any
    ) -> Issued:
        """Add what any certificate may have."""
        rng, options, is_root = self._rng, {}, issuer is None
        if self._chance("policies", 0.85):
            extensions.append(f.policies(*self._some(POLICIES)))
        if rng.random() < 0.2:
            kinds = [f.SERVER, f.CLIENT, f.ANY_USAGE, f.CODE]
            extensions.append(f.BOTH if rng.random() < 0.7 else f.usages(*self._some(kinds)))
        if self._chance("paths", 0.5):
            key_ids = rng.choices([b"one", b"two"], k=2)
            extensions += [f.key_id(key_ids[0]), f.issuer_key_id(key_ids[1])]
        if self._chance("encodings"):
            is_bad = not is_root and rng.random() < 0.3
            extensions.append(rng.choice(BAD_EXTENSIONS if is_bad else EXTENSIONS))
        if self._chance("paths", 0.15) or self._chance("encodings", 0.15):
            options |= rng.choice(TIMES)
        if self._chance("encodings", 0.2):
            options["serial"] = rng.choice([0, 1 << 200, 1 if is_root else -5])
        if self._chance("encodings"):
            options["parameters"] = f.NULL
        if self._chance("keys"):
            options["digest"] = rng.choice(["SHA1", "SHA224", "SHA384", "SHA512"])
        elif self._chance("keys", 0.5):
            options["salt"] = rng.choice([32, 32, 20])
        return f.make(name, issuer, *extensions, key=key, **options)
