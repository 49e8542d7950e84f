"""Simple tokens: random strings that every member learns from the log and keeps for a while.

A token ends in the index of the log entry that made it.  So a member that has not applied this
entry knows that it cannot validate the token yet.  Each member tracks separately when a token was
last used.  etcd 3.5.3 and later end the same token in the index of the entry before; both forms
are accepted.
Source: etcd server/auth/simple_token.go.
"""

import random
from collections.abc import Callable
from itertools import islice

from trioetcd.actors.auth.tokens import Principal

LETTERS = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ"
PREFIX_LETTERS = 16
DEFAULT_TTL = 300.0  # seconds after its last use; etcd's
MAX_TOKENS = 100_000  # of all users; beyond it, the token that was unused for longest is removed
REMOVED_PER_LOGIN = 2  # expired tokens; more than a login adds, so that they do not pile up


class SimpleTokens:
    """Tokens and their users.

    Invariant: `_tokens` is in the order of last use, and so of expiry.
    """

    def __init__(
        self, ttl: float, clock: Callable[[], float], rng: random.Random, applied: Callable[[], int]
    ) -> None:
        """Make an empty store.

        `ttl` and `clock` are in seconds, `rng` must be cryptographically secure, and `applied`
        returns the index of the last applied log entry.
        """
        self._ttl = ttl if ttl > 0 else DEFAULT_TTL
        self._clock = clock
        self._rng = rng
        self._applied = applied
        self._tokens: dict[str, tuple[str, float]] = {}  # token -> user, deadline

    def __len__(self) -> int:
        return len(self._tokens)

    def new_prefix(self) -> str:
        """Return the random part of the next token."""
        return "".join(self._rng.choice(LETTERS) for _ in range(PREFIX_LETTERS))

    def assign(self, username: str, prefix: str, index: int, revision: int) -> str:
        token = f"{prefix}.{index}"
        now = self._clock()
        self._tokens[token] = username, now + self._ttl
        for oldest, (_, deadline) in list(islice(self._tokens.items(), REMOVED_PER_LOGIN)):
            if deadline <= now or len(self._tokens) > MAX_TOKENS:
                del self._tokens[oldest]
        return token

    def identify(self, token: str, revision: int) -> Principal | None:
        """Return the user of a token, and restart its time to live.

        Returns None if the token is unknown or expired.
        """
        if token not in self._tokens:
            token = shift_index(token, 1)
        found = self._tokens.pop(token, None)
        if found is None:
            return None
        username, deadline = found
        now = self._clock()
        if deadline <= now:
            return None
        self._tokens[token] = username, now + self._ttl
        return Principal(username, revision)

    def known_at(self, token: str) -> int:
        """Return the log index that must be applied before a token can be validated, or 0.

        For a token in etcd's form that is one entry too early, as in etcd (isValidSimpleToken), so
        a lagging member may reject the token, and the client logs in again.  The two forms look
        alike, and only clusters with etcd members give out that form.
        """
        index = _index_of(token)
        return index if index > self._applied() else 0

    def forget_user(self, username: str) -> None:
        self._tokens = {
            token: found for token, found in self._tokens.items() if found[0] != username
        }

    def forget_all(self) -> None:
        self._tokens.clear()


def shift_index(token: str, by: int) -> str:
    """Return a simple token with another log index; any other text is returned as it is."""
    index = _index_of(token)
    return f"{token.partition('.')[0]}.{index + by}" if index else token


def _index_of(token: str) -> int:
    index = token.partition(".")[2]
    return int(index) if index.isascii() and index.isdecimal() and len(index) <= 20 else 0
