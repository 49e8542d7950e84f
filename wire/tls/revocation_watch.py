"""Closes open connections whose certificates have been revoked since their handshakes.

It looks only at the revocation list.  A certificate that has expired, or whose CA has left the CA
file, keeps its connections, so that a late renewal does not stop a client that works.
"""

from collections.abc import AsyncIterator, Callable, Iterator, Set
from contextlib import asynccontextmanager, contextmanager

import trio

from trioetcd.wire.certificates.certificate import parse_certificate
from trioetcd.wire.support.log import Log
from trioetcd.wire.support.tasks import background_tasks
from trioetcd.wire.tls.presented import Chain

LOOK_SECONDS = 1.0  # between two looks at the list's file
CLOSED = "closed the connections of a revoked certificate"

type Close = Callable[[], object]


class RevocationWatch:
    """The open connections of a port, or a single dialed one, by the serials in their chains.

    Each look compares all of them, so it also finds one whose handshake overlapped with a change.
    """

    def __init__(self, revoked: Callable[[], Set[int]], log: Log) -> None:
        """`revoked` returns the serial numbers in the latest list that could be read."""
        self._revoked = revoked
        self._log = log
        self._open: dict[int, set[Close]] = {}

    @contextmanager
    def watching(self, chain: Chain, close: Close) -> Iterator[None]:
        """Call `close` if a certificate of this verified chain is revoked during the block."""
        serials = {abs(parse_certificate(der).serial) for der in chain}
        for serial in serials:
            self._open.setdefault(serial, set()).add(close)
        try:
            yield
        finally:
            for serial in serials:
                self._open.get(serial, set()).discard(close)
                if not self._open.get(serial):
                    self._open.pop(serial, None)

    @asynccontextmanager
    async def running_for(self, chain: Chain, close: Close) -> AsyncIterator[None]:
        """Like `watching`, and `run` meanwhile, for a connection that has this watch to itself."""
        with self.watching(chain, close):
            async with background_tasks(self.run):
                yield

    async def run(self) -> None:
        while True:
            await trio.sleep(LOOK_SECONDS)
            revoked = self._revoked()
            for serial in [serial for serial in self._open if serial in revoked]:
                connections = self._open.pop(serial)
                self._log.warning(CLOSED, serial=f"{serial:x}", connections=len(connections))
                for close in connections:
                    close()
