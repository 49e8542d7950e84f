"""What all kinds of tokens share: principals, settings, and invalidation.

`simple_tokens.py` and `jwt_tokens.py` implement the kinds. The settings are here, so that programs
without signed tokens need not import the cryptography library.
Source: etcd server/auth/store.go (TokenProvider, invalidateUser).
"""

from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

from trioetcd.wire.errors import AuthFailed, AuthOldRevision


class Principal(NamedTuple):
    """A user name, and the auth store's revision when the token was made.

    For everything but JSON Web Tokens, the revision is the current one.
    """

    username: str
    revision: int


ANONYMOUS = Principal("", 0)
"""The principal of requests without a token or a certificate."""


# -- Settings

DEFAULT_TTL = 300.0  # seconds; etcd's


class BadTokenOptions(Exception):
    """The value of --auth-token is invalid.  The message is etcd's where it has one."""


@dataclass(frozen=True)
class JWTSettings:
    """Signed JSON Web Tokens, for `NodeSettings.tokens`.  Give all members the same keys."""

    method: str  # The signature algorithm, such as `HS256`, `RS256`, `PS256`, `ES256` or `EdDSA`.
    # The contents of a PEM file.  A member that has only this key verifies tokens, but issues none.
    public_key: bytes = b""
    # The contents of a PEM file, or the shared secret if the method begins with `HS`.
    private_key: bytes = field(default=b"", repr=False)
    ttl: float = DEFAULT_TTL  # The seconds after the login at which a token expires.


class StatelessTokens:
    """Base class of tokens that are not stored, so there is nothing to remove."""

    def forget_user(self, username: str) -> None:
        pass

    def forget_all(self) -> None:
        pass


class NoTokens(StatelessTokens):
    """The setting `--auth-token=`: no tokens, so clients are identified by certificate only."""

    def new_prefix(self) -> str:
        return ""

    def assign(self, username: str, prefix: str, index: int, revision: int) -> str:
        raise AuthFailed

    def identify(self, token: str, revision: int) -> Principal | None:
        return None

    def known_at(self, token: str) -> int:
        return 0


# -- Invalidation

MAX_INVALIDATED = 10_000  # users that are tracked; beyond it, all tokens are invalidated


class Tokens(Protocol):
    """A kind of tokens, as the auth store uses it."""

    def assign(self, username: str, prefix: str, index: int, revision: int) -> str:
        """Return a new token for a user whose password was verified by the entry at `index`."""
        ...

    def forget_user(self, username: str) -> None: ...

    def forget_all(self) -> None: ...


class TokenValidity:
    """Invalidates a user's tokens when the password changes or the user is deleted.

    Simple tokens are removed.  Signed tokens cannot be, so the auth revision in each is compared
    with the first valid one.  `revision` is always the auth store's current revision.
    """

    def __init__(self, tokens: Tokens) -> None:
        self._tokens = tokens
        self._since = 0
        self._users_since: dict[str, int] = {}

    def invalidate_all(self, revision: int) -> None:
        self._tokens.forget_all()
        self._since = revision
        self._users_since = {}

    def invalidate_user(self, username: str, revision: int) -> None:
        self._tokens.forget_user(username)
        self._users_since[username] = revision
        if len(self._users_since) > MAX_INVALIDATED:
            self.invalidate_all(revision)

    def require_valid(self, principal: Principal) -> None:
        """Check the revision of a signed token.

        Raises:
            AuthOldRevision: since the token was made, the password was changed, the user was
                deleted, or authentication was off.
        """
        since = self._users_since.get(principal.username, 0)
        if 0 < principal.revision < max(since, self._since):
            raise AuthOldRevision
