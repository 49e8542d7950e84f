"""Sockets, their options, and the system's CA certificates, on each operating system."""

import errno
import os
import select
import socket
import struct
import sys
from typing import Protocol

if sys.platform != "win32":
    import fcntl
    import posix
    import termios

HAS_EPOLL = sys.platform == "linux"
SOCKETS_ARE_FILES = sys.platform != "win32"  # `os.read`, `os.write` and `os.dup` work on them
# The module with `read`, `write` and `dup` for sockets.  pyfakefs, which knows no sockets, replaces
# `os` in all modules, and also any global name that is bound to one of its functions.
if sys.platform == "win32":
    real_os = os
else:
    real_os = posix
EPOLLIN = 1
_BYTES_ACKED = struct.Struct("=120xQ")  # `tcpi_bytes_acked` in Linux's struct tcp_info
_WINSOCK_ERRORS = {  # `os.strerror` does not know them
    10013: "Permission denied",
    10048: "Address already in use",
    10049: "Cannot assign requested address",
    10051: "Network is unreachable",
    10053: "Software caused connection abort",
    10054: "Connection reset by peer",
    10060: "Connection timed out",
    10061: "Connection refused",
    10065: "No route to host",
}


class Socket(Protocol):
    """A socket of Trio or of the standard library."""

    def fileno(self) -> int: ...
    def setsockopt(self, level: int, option: int, value: int, /) -> None: ...
    def getsockopt(self, level: int, option: int, size: int, /) -> bytes: ...


class Epoll(Protocol):
    """The part of `select.epoll` that is used."""

    @property
    def closed(self) -> bool: ...

    def fileno(self) -> int: ...
    def register(self, descriptor: int, events: int, /) -> None: ...
    def unregister(self, descriptor: int, /) -> None: ...
    def poll(self, timeout: float, most: int, /) -> list[tuple[int, int]]: ...
    def close(self) -> None: ...


def open_epoll() -> Epoll:
    """Only if HAS_EPOLL."""
    if sys.platform == "linux":
        return select.epoll()
    else:
        raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def error_text(code: int) -> str:
    """`os.strerror`, also for the errors of sockets on Windows."""
    return _WINSOCK_ERRORS.get(code) or os.strerror(code)


def unix_family() -> socket.AddressFamily:
    """AF_UNIX, which Python lacks on Windows."""
    if sys.platform == "win32":
        raise OSError("Unix sockets are not supported on Windows")
    else:
        return socket.AF_UNIX


def reuse_address(listening: Socket) -> None:
    """Allow binding a port that closed connections still occupy.

    Windows allows that anyway; there SO_REUSEADDR would take a port from a running server.
    """
    if sys.platform != "win32":
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)


def reuse_port(listening: Socket) -> None:
    """Allow several listeners on one port."""
    if sys.platform == "win32":
        raise OSError("SO_REUSEPORT is not supported on Windows")
    else:
        listening.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEPORT, 1)


def enable_keepalive(connected: Socket, seconds: int) -> None:
    """Send TCP's keepalive probes after this much silence, and at this interval."""
    connected.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
    idle = "TCP_KEEPALIVE" if sys.platform == "darwin" else "TCP_KEEPIDLE"
    for name in (idle, "TCP_KEEPINTVL"):
        if hasattr(socket, name):  # old releases of Windows have neither
            connected.setsockopt(socket.IPPROTO_TCP, getattr(socket, name), seconds)


def acknowledged_bytes(connected: Socket) -> int:
    """How many bytes the peer's system has acknowledged; only Linux tells."""
    if sys.platform == "linux":
        found = connected.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, _BYTES_ACKED.size)
        if len(found) == _BYTES_ACKED.size:
            return int(_BYTES_ACKED.unpack(found)[0])
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def unacknowledged_bytes(connected: Socket) -> int:
    """How many bytes were written and are not acknowledged yet; only Linux tells."""
    if sys.platform == "linux":
        found = fcntl.ioctl(connected.fileno(), termios.TIOCOUTQ, bytes(4))
        return int.from_bytes(found, sys.byteorder)
    raise OSError(errno.ENOSYS, os.strerror(errno.ENOSYS))


def is_readable(connected: Socket) -> bool:
    """Whether a socket has input, or its peer has closed it."""
    if sys.platform == "win32":
        return bool(select.select([connected.fileno()], (), (), 0)[0])
    else:
        poll = select.poll()  # `select` fails for descriptors from 1024 on
        poll.register(connected.fileno(), select.POLLIN)
        return bool(poll.poll(0))


def certificate_store() -> list[str]:
    """The root certificates that Windows keeps outside of files, as PEM."""
    import ssl

    if sys.platform == "win32" and hasattr(ssl, "enum_certificates"):
        roots = ssl.enum_certificates("ROOT")
        return [
            ssl.DER_cert_to_PEM_cert(data)
            for data, encoding, purposes in roots
            if encoding == "x509_asn"
            and (purposes is True or ssl.Purpose.SERVER_AUTH.oid in (purposes or ()))
        ]
    return []
