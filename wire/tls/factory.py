"""Makes TLS engines for ports and clients, and reloads their files when these change.

Certificates are renewed while a server runs, so each handshake checks the files' timestamps first.
If new files cannot be used, the old certificates stay in use, and the log says so once per change.
Source: etcd client/pkg/transport/listener.go (TLSInfo).
"""

from __future__ import annotations

import os
import sys
from collections.abc import Callable
from typing import Generic, TypeVar

from trioetcd.wire.certificates.names import Identity
from trioetcd.wire.support.log import Log
from trioetcd.wire.tls.engine import TLSEngine
from trioetcd.wire.tls.files import TLSError, read_file
from trioetcd.wire.tls.peer_address import check_address
from trioetcd.wire.tls.peer_check import check_allowed
from trioetcd.wire.tls.settings import TLSSettings
from trioetcd.wire.tls.stdlib_context import client_context, server_context
from trioetcd.wire.tls.stdlib_engine import StdlibEngine

__all__ = ["ClientTLS", "ServerTLS", "TLSError", "TLSSettings"]

Made = TypeVar("Made")

# PyPy's `ssl` is written in Python, and takes several times as long for each record as pyOpenSSL.
HAS_SLOW_SSL = sys.implementation.name == "pypy"


class _Watched(Generic[Made]):
    """Something made from files, and made again when they change to a valid state."""

    def __init__(
        self, settings: TLSSettings, log: Log, make: Callable[[TLSSettings], Made]
    ) -> None:
        """Raises TLSError if the files cannot be used at the start."""
        self.settings = settings
        self._log = log
        self._make = make
        self._stamps = self._look()
        self._made = make(settings)

    def _newest(self) -> Made:
        """Return what belongs to the present files, for the next handshake."""
        stamps = self._look()
        if stamps != self._stamps:
            # Timestamps were read before the contents, so a change in between is seen next time.
            self._stamps = stamps
            self._reload()
        return self._made

    def _reload(self) -> None:
        try:
            self._made = self._make(self.settings)
        except TLSError as error:
            self._log.warning("kept old certificates", error=str(error))
        else:
            self._log.info("reloaded certificates", cert=self.settings.cert_file)

    def _look(self) -> tuple[object, ...]:
        return tuple(_stamp(name) for name in self.settings.files if name)


class ServerTLS(_Watched[Callable[[], TLSEngine]]):
    """TLS of a port: makes an engine for each connection, and checks the client."""

    def __init__(self, settings: TLSSettings, log: Log) -> None:
        """Raises TLSError."""
        super().__init__(settings, log, _server_engines)

    def engine(self) -> TLSEngine:
        """Make an engine for the next connection."""
        return self._newest()()

    async def check(self, engine: TLSEngine, address: str) -> Identity:
        """Return the client's names; `address` is its `HOST:PORT`.  Raises PeerRefused."""
        who = engine.identity()
        check_allowed(who, self.settings.allowed_cn, self.settings.allowed_hostname)
        host, colon, _ = address.rpartition(":")
        if colon and self.settings.checks_addresses:
            await check_address(who, host.strip("[]"))
        return who


class ClientTLS(_Watched[Callable[[str], TLSEngine]]):
    """TLS of a client: makes an engine for each connection."""

    def __init__(self, settings: TLSSettings, log: Log, alpn: str = "h2") -> None:
        """`alpn` is the protocol used on the connections.  Raises TLSError."""
        super().__init__(settings, log, lambda settings: _client_engines(settings, alpn))

    def engine(self, server_name: str) -> TLSEngine:
        """Make an engine for a connection to a server whose certificate must have this name."""
        return self._newest()(server_name)


def _server_engines(settings: TLSSettings) -> Callable[[], TLSEngine]:
    """Raises TLSError."""
    if not settings.requires_client_certificate and not HAS_SLOW_SSL:
        context = server_context(settings)
        if not _is_hidden(settings.cert_file):
            return lambda: StdlibEngine(context)
    from trioetcd.wire.tls.go_verification import GoVerifiedServer

    return GoVerifiedServer(settings).engine


def _is_hidden(cert_file: str) -> bool:
    """Whether OpenSSL would not use the certificate with TLS 1.2."""
    from trioetcd.wire.certificates.pem_reader import certificates_in  # slow to import
    from trioetcd.wire.tls.companion_certificate import needs_companion

    return any(map(needs_companion, certificates_in(read_file(cert_file))[:1]))


def _client_engines(settings: TLSSettings, alpn: str) -> Callable[[str], TLSEngine]:
    """Raises TLSError."""
    if settings.skip_verify and not HAS_SLOW_SSL:
        context = client_context(settings, alpn)
        return lambda server_name: StdlibEngine(context, server_name)
    if any(settings.files):
        return _judged_client(settings, alpn)
    made: list[Callable[[str], TLSEngine]] = []

    def first_made_when_needed(server_name: str) -> TLSEngine:
        """Load the system's authorities with the first connection: most members never use TLS."""
        if not made:
            made.append(_judged_client(settings, alpn))
        return made[0](server_name)

    return first_made_when_needed


def _judged_client(settings: TLSSettings, alpn: str) -> Callable[[str], TLSEngine]:
    """Raises TLSError."""
    from trioetcd.wire.tls.go_verification import GoVerifiedClient  # slow to import

    return GoVerifiedClient(settings, alpn).engine


def _stamp(name: str) -> object:
    try:
        found = os.stat(name)
    except OSError:
        return None
    return found.st_mtime_ns, found.st_size, found.st_ino
