"""Encryption of an archive: AES-256-GCM, with a key that is derived from a key file."""

import os
from contextlib import suppress

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.hashes import SHA256
from cryptography.hazmat.primitives.kdf.hkdf import HKDF

from trioetcd.actors.backup.destination import BackupError
from trioetcd.wire.support.text import decode_text

SECRET_BYTES = range(32, 4097)
NONCE_BYTES = 12  # random, which is safe for 2**32 frames: decades of backups
_HOW = "`openssl rand -hex 32` prints a key"


class Key:
    """Encrypts and decrypts.  Threads may share it."""

    def __init__(self, secret: bytes) -> None:
        derived = HKDF(SHA256(), 36, salt=None, info=b"trioetcd backup 1").derive(secret)
        self._cipher = AESGCM(derived[:32])
        self.id = derived[32:].hex()  # public: it tells a wrong key from a damaged file

    def encrypt(self, data: bytes) -> bytes:
        nonce = os.urandom(NONCE_BYTES)
        return nonce + self._cipher.encrypt(nonce, data, None)

    def decrypt(self, data: bytes) -> bytes:
        """Raises ValueError if the data were changed."""
        try:
            return self._cipher.decrypt(data[:NONCE_BYTES], data[NONCE_BYTES:], None)
        except InvalidTag:
            raise ValueError("a frame cannot be decrypted") from None


def read_key(path: str | os.PathLike[str]) -> Key:
    """Read a key file: random text or bytes.  Raises BackupError."""
    try:
        with open(path, "rb") as file:
            contents = file.read(SECRET_BYTES.stop)
    except OSError as error:
        raise BackupError(f"key file {path}: {(error.strerror or str(error)).lower()}") from error
    if len(contents) == SECRET_BYTES.stop:
        raise BackupError(f"key file {path} has more than {SECRET_BYTES[-1]} bytes; {_HOW}")
    secret = _secret(contents)
    if len(secret) < SECRET_BYTES.start:
        raise BackupError(
            f"key file {path} has {len(secret)} characters, and a key needs {SECRET_BYTES.start} "
            f"or more; {_HOW}"
        )
    return Key(secret)


def _secret(contents: bytes) -> bytes:
    """Text is one key in any encoding and with any white space; other bytes count as they are."""
    with suppress(UnicodeDecodeError):
        spaced, is_utf16 = decode_text(contents)
        text = "".join(spaced.split())
        if text.isprintable() and (text.isascii() or not is_utf16):
            return text.encode()
    return contents
