"""JSON Web Tokens: every member with the key can verify them, and no member stores them.

Claims are `username`, `revision` (of the auth store when the token was made) and `exp`.
Source: etcd server/auth/jwt.go, options.go; RFC 7519.
"""

import json
import re
from collections.abc import Callable
from contextlib import suppress
from math import inf, isfinite
from typing import Any

from cryptography.exceptions import InternalError, UnsupportedAlgorithm
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    load_der_public_key,
)
from jwt.api_jwk import PyJWK
from jwt.api_jws import PyJWS
from jwt.exceptions import PyJWTError

from trioetcd.actors.auth.tokens import BadTokenOptions, JWTSettings, Principal, StatelessTokens
from trioetcd.wire.certificates.certificate import Certificate
from trioetcd.wire.certificates.keys import private_key_in
from trioetcd.wire.certificates.pem import flaw_of, pem_blocks
from trioetcd.wire.errors import Refused, Status
from trioetcd.wire.support.text import decode_text

CACHED_TOKENS = 4096  # verified tokens; checking a signature takes 50 to 200 µs
MAX_UNIX_SECONDS = (1 << 63) - 1  # latest expiry that a token may claim; Go's largest time
NO_REVISION = (1 << 64) - 1  # larger than the revision of any auth store
CANNOT_SIGN = "auth: token signing attempted with verify-only key"
_LONE_SURROGATE = re.compile("[\ud800-\udfff]")
_KINDS: dict[str, tuple[Any, Any]] = {  # by the method's first letters: private, public
    "RS": (rsa.RSAPrivateKey, rsa.RSAPublicKey),
    "PS": (rsa.RSAPrivateKey, rsa.RSAPublicKey),
    "ES": (ec.EllipticCurvePrivateKey, ec.EllipticCurvePublicKey),
    "Ed": (ed25519.Ed25519PrivateKey, ed25519.Ed25519PublicKey),
}
_CURVES = {"ES256": "secp256r1", "ES384": "secp384r1", "ES512": "secp521r1"}  # RFC 7518 §3.4
METHODS = (
    *(f"{family}{bits}" for family in ("HS", "RS", "PS", "ES") for bits in (256, 384, 512)),
    "EdDSA",
)


class JWTTokens(StatelessTokens):
    """Signs and verifies JSON Web Tokens."""

    def __init__(self, settings: JWTSettings, unix_seconds: Callable[[], float]) -> None:
        """Load the keys.

        Raises:
            BadTokenOptions: the method is unknown, or the keys do not fit it.
        """
        if settings.method not in METHODS:
            raise BadTokenOptions("auth: invalid auth signature method")
        self._method = settings.method
        self._ttl = settings.ttl
        self._unix_seconds = unix_seconds
        self._jws = PyJWS(algorithms=[self._method])
        self._good: dict[str, tuple[Principal, float]] = {}  # -> user, expiry in unix seconds
        signing, checking = _keys(settings)
        curve = _CURVES.get(self._method)
        if curve and checking.curve.name != curve:  # PyJWT checks this only from 2.11 on
            raise BadTokenOptions(
                f"auth: invalid key: {self._method} needs a key on the curve {curve}"
            )
        try:
            self._signing_key = None if signing is None else self._as_jwk(signing)
            self._checking_key = self._as_jwk(checking)
            self._try_keys()
        except (PyJWTError, ValueError, TypeError) as error:
            raise BadTokenOptions(f"auth: invalid key: {error}") from error

    def _as_jwk(self, key: Any) -> PyJWK:
        """Bind a key to the method.  PyJWT 2.16 deprecates bare keys, and earlier ones lack `Key`.

        `prepare_key` refuses a public key as a shared secret, with which anyone could sign.
        """
        algorithm = self._jws.get_algorithm_by_name(self._method)
        return PyJWK(algorithm.to_jwk(algorithm.prepare_key(key), as_dict=True), self._method)

    def _try_keys(self) -> None:
        """Sign and verify once, so that too short a key fails at startup and not at a login."""
        if self._signing_key is not None:
            token = self._jws.encode(b"{}", self._signing_key, algorithm=self._method)
            self._jws.decode(token, self._checking_key, algorithms=[self._method])

    def new_prefix(self) -> str:
        return ""

    def assign(self, username: str, prefix: str, index: int, revision: int) -> str:
        """Return a new token.

        Every member makes one when it applies the entry, and the client gets that of the member it
        asked.
        """
        if self._signing_key is None:
            raise Refused(Status.UNKNOWN, CANNOT_SIGN)
        until = int(self._unix_seconds() + self._ttl)
        claims = {"username": username, "revision": revision, "exp": until}
        payload = json.dumps(claims, separators=(",", ":")).encode()
        return self._jws.encode(payload, self._signing_key, algorithm=self._method)

    def identify(self, token: str, revision: int) -> Principal | None:
        found = self._good.get(token) or self._check(token)
        if found is None:
            return None
        principal, until = found
        if until <= self._unix_seconds():
            self._good.pop(token, None)
            return None
        return principal

    def known_at(self, token: str) -> int:
        return 0

    def _check(self, token: str) -> tuple[Principal, float] | None:
        try:
            payload = self._jws.decode(token, self._checking_key, algorithms=[self._method])
            found = _claimed(_parsed(payload), self._unix_seconds())
        except PyJWTError, ValueError, TypeError, RecursionError:
            return None
        if found is not None:
            if len(self._good) >= CACHED_TOKENS:
                del self._good[next(iter(self._good))]
            self._good[token] = found
        return found


def _parsed(payload: bytes) -> object:
    """Parse JSON as Go does: all numbers are floats, and bytes that are not UTF-8 are replaced.

    Raises ValueError, RecursionError.
    """
    text = payload.decode("utf-8", "replace")
    return json.loads(text, parse_int=float, parse_constant=_no_number)


def _no_number(text: str) -> float:
    raise ValueError(f"{text} is not JSON")


def _claimed(claims: Any, now: float) -> tuple[Principal, float] | None:
    """Return the claimed principal and its expiry, or None if the token is not valid.

    Claims may be missing, have a wrong type, or begin in the future.
    """
    if not isinstance(claims, dict):
        return None
    username = claims.get("username")
    revision: Any = claims.get("revision")
    until, begin, issued = (claims.get(name, 0.0) for name in ("exp", "nbf", "iat"))
    if not isinstance(username, str) or not all(
        isinstance(each, float) and isfinite(each) for each in (revision, until, begin, issued)
    ):
        return None
    if max(begin, issued) > now or until > MAX_UNIX_SECONDS:
        return None
    principal = Principal(_LONE_SURROGATE.sub("\ufffd", username), _as_revision(revision))
    return principal, until or inf


def _as_revision(claimed: float) -> int:
    """Convert a revision as Go does.  What is no revision becomes one that no store reaches."""
    revision = int(claimed)
    return revision if 0 <= revision < NO_REVISION else NO_REVISION


def _keys(settings: JWTSettings) -> tuple[Any, Any]:
    """Return the key to sign with, or None if there is none, and the key to verify with."""
    if settings.method.startswith("HS"):
        if not settings.private_key:
            raise BadTokenOptions("auth: missing key data")
        return settings.private_key, settings.private_key
    private_kind, public_kind = _KINDS[settings.method[:2]]
    private = _loaded("private", settings.private_key, private_key_in)
    public = _loaded("public", settings.public_key, _public_key)
    if private is None and public is None:
        raise BadTokenOptions("auth: missing key data")
    if private is not None and not isinstance(private, private_kind):
        raise BadTokenOptions(f"auth: not a private key for {settings.method}")
    if public is not None and not isinstance(public, public_kind):
        raise BadTokenOptions(f"auth: not a public key for {settings.method}")
    if private is None:
        return None, public
    own = private.public_key()
    if public is not None and _encoded(public) != _encoded(own):
        raise BadTokenOptions("auth: public and private keys don't match")
    return private, own


def _loaded(which: str, pem: bytes, load: Callable[[bytes], Any]) -> Any:
    """Return the key, or None if none is given.  Raises BadTokenOptions."""
    try:
        return load(pem) if pem else None
    except (ValueError, TypeError, UnsupportedAlgorithm, InternalError) as error:
        flaw = flaw_of(pem)
        cause = f"the {which} key {flaw}" if flaw else error
        raise BadTokenOptions(f"auth: invalid key: {cause}") from error


def doubt_about_secret(settings: JWTSettings) -> str:
    """A warning about a shared secret.  Any bytes are a valid secret, so it cannot be refused."""
    with suppress(UnicodeDecodeError):
        text, is_utf16 = decode_text(settings.private_key)
        if settings.method.startswith("HS") and is_utf16 and text.isascii():
            return (
                "the JWT secret is saved as UTF-16, so its tokens differ from those of the same "
                "text in UTF-8: unless all members and issuers have this file, save it as UTF-8"
            )
    return ""


def _public_key(pem: bytes) -> Any:
    """Read a public key, or that of a certificate.  Raises ValueError."""
    for block in pem_blocks(pem):
        if block.label == "CERTIFICATE":
            return load_der_public_key(Certificate(block.der).key_info)
        if block.label.endswith("PUBLIC KEY"):
            return load_der_public_key(block.der)
    raise ValueError("there is no public key")


def _encoded(key: Any) -> bytes:
    encoded: bytes = key.public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return encoded
