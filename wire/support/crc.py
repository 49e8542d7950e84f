"""CRC-32C (Castagnoli), the checksum of etcd's log, snapshots and hashes.

`crc32c(data)` is Go's `crc32.Checksum`, and `crc32c(data, previous)` is `crc32.Update`.  fastcrc
has wheels for musl, Windows on ARM and free-threaded Python, and no slow fallback.
Source: RFC 3720 §12.1 (iSCSI).
"""

from fastcrc.crc32 import iscsi as crc32c

__all__ = ["crc32c", "crc_fault"]

# Long enough for the library's vector instructions, and of an odd length for the bytes after them.
_KNOWN_DATA = bytes(range(251)) * 17
_KNOWN_CRC = 0xEB0DB94A
_SHORT_BYTES = 11  # short data take another path through the library


def crc_fault() -> str:
    """Why no file may be checked or written with the installed library; empty if it is right.

    With wrong checksums, intact files would look damaged, and a member would replace them.
    """
    whole = crc32c(_KNOWN_DATA)
    continued = crc32c(_KNOWN_DATA[_SHORT_BYTES:], crc32c(_KNOWN_DATA[:_SHORT_BYTES]))
    if whole == continued == _KNOWN_CRC:
        return ""
    return (
        "the installed package fastcrc computes wrong CRC-32C checksums on this machine, so intact "
        "files would look damaged; no file was checked or changed: install another version of "
        "fastcrc"
    )
