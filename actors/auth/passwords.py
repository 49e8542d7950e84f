"""Password hashes: bcrypt, in the form that etcd writes.

Hashing and verifying are slow on purpose (50 ms at cost 10) and belong on another thread.
Source: golang.org/x/crypto/bcrypt.
"""

import base64

import bcrypt

from trioetcd.wire.errors import Refused, Status

MIN_COST, DEFAULT_COST, MAX_COST = 4, 10, 31
MAX_BYTES = 72  # of a password that bcrypt uses
SALT_BYTES = 16
_STANDARD = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/"
_BCRYPTS = b"./ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789"
_TO_BCRYPT = bytes.maketrans(_STANDARD, _BCRYPTS)


def effective_cost(cost: int) -> int:
    """Return `cost`, or the default if bcrypt does not allow it."""
    return cost if MIN_COST <= cost <= MAX_COST else DEFAULT_COST


def check_length(password: str) -> None:
    """Refuse a password whose end bcrypt would ignore.  Raises Refused."""
    if len(password.encode()) > MAX_BYTES:
        raise Refused(Status.UNKNOWN, "bcrypt: password length exceeds 72 bytes")


def hash_password(password: str, cost: int, salt: bytes) -> bytes:
    """Hash a password with SALT_BYTES random bytes.  Bytes after MAX_BYTES do not count."""
    encoded = base64.b64encode(salt).rstrip(b"=").translate(_TO_BCRYPT)
    return bcrypt.hashpw(password.encode()[:MAX_BYTES], b"$2a$%02d$%b" % (cost, encoded))


def matches_hash(password: str, hashed: bytes) -> bool:
    """Return whether a password has this hash."""
    try:
        return bcrypt.checkpw(password.encode()[:MAX_BYTES], hashed)
    except ValueError:  # `hashed` is not a bcrypt hash
        return False
