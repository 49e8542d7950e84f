"""PageSession: a session that logs in once, however many connections it makes.

The page asks each member over new connections every few seconds.  A login for each of them would
pass through the log and compute a password's hash, until the members throttle the user.
"""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager, suppress
from typing import TYPE_CHECKING

from trioetcd.cli.ctl.session import Access, Session
from trioetcd.client import Client
from trioetcd.client.transport.credentials import AUTHENTICATE, Credentials
from trioetcd.client.transport.endpoints import Kind
from trioetcd.client.values import ALL
from trioetcd.wire.errors import AuthNotEnabled, PermissionDenied
from trioetcd.wire.pb import etcdserverpb

if TYPE_CHECKING:
    from google.protobuf.message import Message


class PageSession(Session):
    """Each client begins with the newest token, and logs in only if a member refuses that token.

    The clients do not share one `Credentials`, or a login at a member that is down would delay the
    calls to all other members.
    """

    _newest: Credentials | None = None  # of the client that has logged in last

    @asynccontextmanager
    async def _connect(self, access: Access, endpoints: Sequence[str]) -> AsyncIterator[Client]:
        async with super()._connect(access, endpoints) as client:
            own = client._endpoints._credentials
            if not isinstance(own, Credentials):
                yield client
                return
            if self._newest is not None and self._newest.user == own.user:
                own = client._endpoints._credentials = self._newest.copy()
            else:
                self._newest = own
            first_token = own.latest
            try:
                yield client
            finally:
                if own.latest != first_token:
                    self._newest = own

    async def call_at[A: Message](
        self, endpoint: str, path: str, request: Message, kind: Kind[A], seconds: float = 0
    ) -> A:
        """A request for a token, which HTTP endpoints need, gets one that the member accepts."""
        if path != AUTHENTICATE:
            return await super().call_at(endpoint, path, request, kind, seconds)
        with self.limit(seconds, endpoint):
            async with self._connect(self.access, [endpoint]) as client:
                with suppress(PermissionDenied):  # any call renews a token that is refused
                    await client.range(ALL, b"", keys_only=True, serializable=True)
                metadata = dict(await client._endpoints.metadata())
        if not metadata:
            raise AuthNotEnabled
        answer = etcdserverpb.AuthenticateResponse(token=metadata[b"token"].decode())
        return kind.FromString(answer.SerializeToString())
