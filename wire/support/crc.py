"""CRC-32C (Castagnoli), the checksum of etcd's log, snapshots and hashes.

`crc32c(data)` is Go's `crc32.Checksum`, and `crc32c(data, previous)` is `crc32.Update`.  fastcrc
has wheels for musl, Windows on ARM and free-threaded Python, and no slow fallback.
Source: RFC 3720 §12.1 (iSCSI).
"""

from fastcrc.crc32 import iscsi as crc32c

__all__ = ["crc32c"]
