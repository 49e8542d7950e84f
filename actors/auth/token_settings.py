"""Token settings: the kind of tokens that is configured, apart from the code that makes them.

Programs that sign no tokens thus need not import the cryptography that signs them.
"""

from __future__ import annotations

from dataclasses import dataclass

from trioetcd.actors.auth.identity import Identity
from trioetcd.wire.errors import AuthFailed

DEFAULT_TTL = 300.0  # seconds; etcd's


class BadTokenOptions(Exception):
    """The value of --auth-token is invalid.  The message is etcd's where it has one."""


@dataclass(frozen=True)
class JWTSettings:
    """Settings of JSON Web Tokens.  The keys are contents of PEM files, or empty."""

    method: str
    public_key: bytes = b""
    private_key: bytes = b""
    ttl: float = DEFAULT_TTL


class StatelessTokens:
    """Base class of tokens that are not stored, so there is nothing to remove."""

    def forget_user(self, username: str) -> None:
        pass

    def forget_all(self) -> None:
        pass

    def sweep(self) -> None:
        pass


class NoTokens(StatelessTokens):
    """The setting `--auth-token=`: no tokens, so clients are identified by certificate only."""

    def new_prefix(self) -> str:
        return ""

    def assign(self, username: str, prefix: str, index: int, revision: int) -> str:
        raise AuthFailed

    def identify(self, token: str, revision: int) -> Identity | None:
        return None

    def known_at(self, token: str) -> int:
        return 0
