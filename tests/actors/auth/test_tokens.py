"""Simple tokens, signed tokens, no tokens, and password hashes."""

import base64
import json
from pathlib import Path

import jwt
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
)
from jwt.api_jws import PyJWS

from tests.actors.auth.world import Clock, shared_key, simple_tokens
from trioetcd.actors.auth import simple_tokens as simple_tokens_module
from trioetcd.actors.auth.jwt_tokens import (
    CANNOT_SIGN,
    METHODS,
    NO_REVISION,
    JWTTokens,
    doubt_about_secret,
)
from trioetcd.actors.auth.passwords import effective_cost, hash_password, matches_hash
from trioetcd.actors.auth.tokens import BadTokenOptions, JWTSettings, NoTokens, Principal
from trioetcd.server.config.node_settings import SimpleTokenSettings
from trioetcd.server.config.tokens import token_settings
from trioetcd.wire.errors import AuthFailed, EtcdError

# -- Simple


def test_a_token_identifies_its_user_until_it_expires():
    clock = Clock()
    tokens = simple_tokens(clock)
    token = tokens.assign("alice", tokens.new_prefix(), 7, 3)
    assert token.endswith(".7")
    assert len(token) == 18
    clock.now = 299.0
    assert tokens.identify(token, 5) == Principal("alice", 5)
    clock.now = 598.0
    assert tokens.identify(token, 5) == Principal("alice", 5)
    clock.now = 899.0
    assert tokens.identify(token, 5) is None
    assert len(tokens) == 0


def test_expired_tokens_are_removed_by_later_logins():
    clock = Clock()
    tokens = simple_tokens(clock)
    old, used = [tokens.assign("a", tokens.new_prefix(), index, 1) for index in (1, 2)]
    clock.now = 200.0
    assert tokens.identify(old, 1)
    clock.now = 310.0
    tokens.assign("b", tokens.new_prefix(), 3, 1)
    assert len(tokens) == 2
    assert tokens.identify(used, 1) is None
    assert tokens.identify(old, 1)


def test_a_users_tokens_are_forgotten_and_no_others():
    tokens = simple_tokens()
    first = tokens.assign("a", "x", 1, 1)
    second = tokens.assign("b", "y", 2, 1)
    tokens.forget_user("a")
    assert tokens.identify(first, 1) is None
    assert tokens.identify(second, 1)
    tokens.forget_all()
    assert tokens.identify(second, 1) is None


def test_the_number_of_tokens_is_limited(monkeypatch):
    monkeypatch.setattr(simple_tokens_module, "MAX_TOKENS", 3)
    tokens = simple_tokens()
    made = [tokens.assign("a", str(number), number, 1) for number in range(3)]
    tokens.identify(made[0], 1)
    made.append(tokens.assign("a", "3", 3, 1))
    assert [tokens.identify(token, 1) is not None for token in made] == [True, False, True, True]


@pytest.mark.parametrize(
    ("token", "index"),
    [
        ("a.11", 11),
        ("a.10", 0),
        ("a.1", 0),
        ("a.", 0),
        ("a", 0),
        ("", 0),
        ("a.b", 0),
        ("a.-11", 0),
        ("a.٣٣", 0),
        ("a.1.99", 0),
        ("a." + "9" * 10_000, 0),
    ],
)
def test_a_token_has_the_log_index_at_which_it_is_known(token: str, index: int):
    assert simple_tokens(applied=lambda: 10).known_at(token) == index


# -- Signed

RSA_KEY = rsa.generate_private_key(65537, 2048)
KEYS = {
    "RS": RSA_KEY,
    "PS": RSA_KEY,
    "ES256": ec.generate_private_key(ec.SECP256R1()),
    "ES384": ec.generate_private_key(ec.SECP384R1()),
    "ES512": ec.generate_private_key(ec.SECP521R1()),
    "Ed": ed25519.Ed25519PrivateKey.generate(),
}
SECRET = b"of all members, and of nobody else; at least so long that it is worth guessing" * 2


def key_of(method: str):
    return KEYS.get(method) or KEYS[method[:2]]


def private(method: str) -> bytes:
    if method.startswith("HS"):
        return SECRET
    return key_of(method).private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())


def public(method: str) -> bytes:
    key = key_of(method).public_key()
    return key.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)


class UnixClock(Clock):
    now = 1.7e9


@pytest.mark.quick(2)
@pytest.mark.parametrize("method", METHODS)
def test_a_signed_token_identifies_its_user_until_it_expires(method: str):
    clock = UnixClock()
    tokens = JWTTokens(JWTSettings(method, private_key=private(method), ttl=60), clock)
    token = tokens.assign("alice", tokens.new_prefix(), 7, 3)
    for _ in range(2):
        assert tokens.identify(token, 99) == Principal("alice", 3), "its own revision"
    assert jwt.get_unverified_header(token) == {"alg": method, "typ": "JWT"}
    clock.now += 61
    assert tokens.identify(token, 3) is None


@pytest.mark.quick(2)
@pytest.mark.parametrize("method", [each for each in METHODS if not each.startswith("HS")])
def test_a_public_key_alone_can_verify_but_not_sign(method: str):
    clock = UnixClock()
    token = JWTTokens(JWTSettings(method, private_key=private(method)), clock).assign("a", "", 1, 1)
    checker = JWTTokens(JWTSettings(method, public_key=public(method)), clock)
    assert checker.identify(token, 1) == Principal("a", 1)
    with pytest.raises(EtcdError, match=CANNOT_SIGN):
        checker.assign("a", "", 1, 1)


@pytest.mark.slow
def test_a_token_signed_with_another_key_is_invalid():
    clock = UnixClock()
    tokens = JWTTokens(JWTSettings("RS256", private_key=private("RS256")), clock)
    good = tokens.assign("alice", "", 1, 1)
    head, claims, signature = good.split(".")
    forged = base64.urlsafe_b64encode(json.dumps({"username": "root"}).encode()).decode()
    another = jwt.encode({"username": "root", "revision": 1}, shared_key(SECRET))
    # The public key taken for a secret, and no signature at all.
    none = jwt.encode({"username": "root", "revision": 1}, None, "none")
    for token in (f"{head}.{forged}.{signature}", f"{head}.{claims}.", another, none, "", "a.b.c"):
        assert tokens.identify(token, 1) is None
    assert tokens.identify(good, 1)


@pytest.mark.parametrize(
    "claims",
    [
        {},
        {"username": "a"},
        {"revision": 1},
        {"username": 1, "revision": 1},
        {"username": "a", "revision": "1"},
        {"username": "a", "revision": 1, "exp": "never"},
        {"username": "a", "revision": 1, "nbf": 1.8e9},
        {"username": "a", "revision": 1, "exp": 1.6e9},
        {"username": "a", "revision": float("inf")},
    ],
)
def test_a_token_with_missing_claims_or_wrong_times_is_invalid(claims):
    tokens = JWTTokens(JWTSettings("HS256", private_key=SECRET), UnixClock())
    assert tokens.identify(jwt.encode(claims, shared_key(SECRET)), 1) is None


def signed(payload: bytes) -> str:
    """A rightly signed token, whatever is in it."""
    return PyJWS().encode(payload, shared_key(SECRET))


@pytest.mark.parametrize("claim", ["username", "revision", "exp", "nbf", "iat"])
@pytest.mark.parametrize(
    "value", ["null", "true", "false", '"1"', "[1]", "{}", "NaN", "Infinity", "-Infinity", "1e400"]
)
def test_a_token_with_a_claim_of_a_wrong_type_is_invalid(claim: str, value: str):
    """As in etcd, where some of these claims end the server."""
    claims = {"username": '"a"', "revision": "1"} | {claim: value}
    payload = ",".join(f'"{name}":{given}' for name, given in claims.items())
    found = JWTTokens(JWTSettings("HS256", private_key=SECRET), UnixClock()).identify(
        signed(b"{%b}" % payload.encode()), 1
    )
    assert found == (Principal("1", 1) if (claim, value) == ("username", '"1"') else None)


@pytest.mark.parametrize(
    ("claimed", "revision"),
    [
        ("7", 7),
        ("7.9", 7),
        ("0", 0),
        ("-0.5", 0),
        ("-1", NO_REVISION),
        ("1e30", NO_REVISION),
        ("1" * 300, NO_REVISION),
        ("18446744073709551616", NO_REVISION),
    ],
)
def test_a_claimed_revision_becomes_a_comparable_number(claimed: str, revision: int):
    tokens = JWTTokens(JWTSettings("HS256", private_key=SECRET), UnixClock())
    token = signed(b'{"username":"a","revision":%b}' % claimed.encode())
    assert tokens.identify(token, 1) == Principal("a", revision)


def test_a_claimed_name_can_be_written_into_an_entry():
    tokens = JWTTokens(JWTSettings("HS256", private_key=SECRET), UnixClock())
    for name in (b"\\ud800", b"\xff", b"\xed\xa0\x80"):
        found = tokens.identify(signed(b'{"username":"%b","revision":1}' % name), 1)
        assert found is not None
        assert set(found.username.encode().decode()) == {"\ufffd"}


def test_a_token_signed_by_another_program_is_valid():
    tokens = JWTTokens(JWTSettings("HS256", private_key=SECRET), UnixClock())
    claims = {"username": "a", "revision": 4.0}
    assert tokens.identify(jwt.encode(claims, shared_key(SECRET)), 1) == Principal("a", 4)


def test_a_public_key_is_rejected_as_a_shared_secret():
    with pytest.raises(BadTokenOptions, match="auth: invalid key"):
        JWTTokens(JWTSettings("HS256", private_key=public("RS256")), UnixClock())


@pytest.mark.parametrize("method", ["ES256", "ES512"])
def test_a_key_of_another_curve_is_rejected_at_startup(method: str):
    for key in ({"private_key": private("ES384")}, {"public_key": public("ES384")}):
        with pytest.raises(BadTokenOptions, match="auth: invalid key"):
            JWTTokens(JWTSettings(method, **key), UnixClock())


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore:The RSA key is 1024 bits")
def test_a_key_too_short_for_its_method_is_rejected_at_startup():
    short = rsa.generate_private_key(65537, 1024)
    pem = short.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    with pytest.raises(BadTokenOptions, match="auth: invalid key"):
        JWTTokens(JWTSettings("PS512", private_key=pem), UnixClock())


@pytest.mark.slow
def test_keys_must_match_the_signing_method():
    clock = UnixClock()
    for settings, words in (
        (JWTSettings("RS256"), "missing key data"),
        (JWTSettings("HS256", public_key=SECRET), "missing key data"),
        (JWTSettings("XX256", private_key=SECRET), "invalid auth signature method"),
        (JWTSettings("", private_key=SECRET), "invalid auth signature method"),
        (JWTSettings("RS256", private_key=b"no key"), "invalid key"),
        (JWTSettings("RS256", private_key=private("ES256")), "not a private key"),
        (JWTSettings("ES256", public_key=public("RS256")), "not a public key"),
    ):
        with pytest.raises(BadTokenOptions, match=words):
            JWTTokens(settings, clock)
    other = rsa.generate_private_key(65537, 2048).public_key()
    mismatch = other.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo)
    with pytest.raises(BadTokenOptions, match="don't match"):
        JWTTokens(JWTSettings("RS256", mismatch, private("RS256")), clock)
    JWTTokens(JWTSettings("RS256", public("RS256"), private("RS256")), clock)


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le", "utf-16-be"])
@pytest.mark.parametrize(("which", "make"), [("private", private), ("public", public)])
def test_a_key_that_is_saved_as_utf_16_is_refused_with_that_cause(which: str, make, encoding: str):
    text = make("ES256").decode().replace("\n", "\r\n")
    with pytest.raises(BadTokenOptions, match=f"the {which} key is saved as UTF-16: save it as"):
        JWTTokens(JWTSettings("ES256", **{f"{which}_key": text.encode(encoding)}), UnixClock())
    JWTTokens(JWTSettings("ES256", **{f"{which}_key": text.encode("utf-8-sig")}), UnixClock())


@pytest.mark.parametrize(
    ("secret", "is_doubtful"),
    [
        ("a secret\r\n".encode("utf-16"), True),
        (b"a secret\n", False),
        (b"\xff\xfe" + bytes(range(200, 230)), False),
        (b"\xff\xfe" + bytes(range(100, 130)), False),
    ],
)
def test_only_a_secret_that_is_text_in_utf_16_gets_a_warning(secret: bytes, is_doubtful: bool):
    warning = doubt_about_secret(JWTSettings("HS256", private_key=secret))
    assert "saved as UTF-16" in warning if is_doubtful else warning == ""


def test_without_tokens_every_login_is_refused():
    tokens = NoTokens()
    assert tokens.identify("a.1", 1) is None
    with pytest.raises(AuthFailed):
        tokens.assign("a", "", 1, 1)


# -- What is asked for


def test_the_option_selects_the_kind_of_tokens(tmp_path: Path):
    key = tmp_path / "key"
    key.write_bytes(SECRET)
    assert token_settings("simple", 17.0) == SimpleTokenSettings(17.0)
    assert token_settings("", 17.0) is None
    assert token_settings(f"jwt,sign-method=HS256,priv-key={key},ttl=10m", 17.0) == JWTSettings(
        "HS256", private_key=SECRET, ttl=600.0
    )
    assert token_settings(f"jwt,sign-method=RS256,pub-key={key}", 17.0) == JWTSettings(
        "RS256", SECRET
    )


@pytest.mark.parametrize(
    ("option", "cause"),
    [
        ("other", 'unknown token type "other" (simple or jwt)'),
        ("Simple", 'unknown token type "Simple" (simple or jwt)'),
        ("jwt,x", '"x" is not of the form name=value'),
        ("jwt,a=1,a=2", "a is given twice"),
        ("jwt,ttl=soon", 'ttl: time: invalid duration "soon"'),
        ("jwt,ttl=5", 'ttl: time: missing unit in duration "5"'),
        ("jwt,priv-key=/none/key", "open /none/key: no such file or directory"),
        ("simple,a=b=c", '"a=b=c" is not of the form name=value'),
    ],
)
def test_an_invalid_option_is_refused_with_its_cause(option: str, cause: str):
    with pytest.raises(BadTokenOptions) as caught:
        token_settings(option, 300.0)
    assert str(caught.value) == f"auth: invalid auth options: {cause}"


# -- Passwords


def test_a_hash_matches_its_password_only():
    hashed = hash_password("pässword", 4, bytes(range(16)))
    assert hashed.startswith(b"$2a$04$")
    assert matches_hash("pässword", hashed)
    assert not matches_hash("password", hashed)
    assert not matches_hash("", hashed)
    assert matches_hash("", hash_password("", 4, bytes(16)))
    assert not matches_hash("x", b"")
    assert not matches_hash("x", b"no hash")


@pytest.mark.slow
def test_a_hash_made_by_etcd_is_accepted():
    """The hash was made by etcd 3.5.1 at its default cost."""
    hashed = b"$2a$10$IhOaVy/dgpzMLqfq8gPjp.Gjwipihzz5WtlgEz8LvXvFtWjLT/GkW"
    assert matches_hash("rootpw", hashed)
    assert not matches_hash("rootpx", hashed)


@pytest.mark.parametrize(("given", "used"), [(4, 4), (31, 31), (10, 10), (3, 10), (32, 10)])
def test_an_invalid_cost_becomes_the_default(given: int, used: int):
    assert effective_cost(given) == used
