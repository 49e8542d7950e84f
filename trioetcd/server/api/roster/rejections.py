"""Recent rejections of clients, and which of them have locked out a client that used to work.

Anybody can cause a rejection, so a rejection alone is no sign of trouble.  A client is *locked out*
if this member has accepted the same `Identity` before, and has not accepted it since the rejection.
Such rejections have a table of their own, from which strangers cannot displace them.  So have the
calls of a client that has *lost a permission* which it used, although its other calls may work.

Pure: callers pass the time.
"""

from collections import OrderedDict
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import count
from typing import NamedTuple

from trioetcd.actors.auth.usage import Access
from trioetcd.wire.tls.presented import Presented

KEPT_SECONDS = 3600.0  # for which a rejection is listed
LOCKED_OUT_SECONDS = 900.0  # for which a client counts as locked out after its last attempt
RENEWAL_SECONDS = 10.0  # in which a client is expected to replace a token that was rejected
MAX_REJECTIONS = 256  # in each of the two tables; beyond it, the oldest is dropped
MAX_IDENTITIES = 8192  # that are remembered as accepted; beyond it, the oldest is forgotten


class Identity(NamedTuple):
    """How a client is recognized on its next connection, which has another port."""

    host: str
    subject: str  # of its certificate
    user: str | None = None  # None: it stands for the TLS handshake, which comes before any user
    # With a password or a token.  A client whose login fails may still send probes without a token,
    # which are accepted as the user that its certificate names.
    is_login: bool = False


class Attempt(NamedTuple):
    """Who was rejected, and why.  Equal attempts are counted together."""

    host: str
    certificate: Presented
    user: str
    reason: str
    method: str = ""  # such as "Put", if a permission was lacking


@dataclass(slots=True)
class Rejection:
    """The rejections of equal attempts."""

    attempt: Attempt
    identity: Identity | None  # of the client that used to work; None for any other
    first: float
    last: float = 0.0
    count: int = 0
    order: int = 0  # of the last one, among all acceptances and rejections
    token: int | None = None  # a hash of the last one's token, if that was the reason
    token_since: float = 0.0  # when that token was first rejected
    call: str = ""  # the last one's method, with the keys for which a permission was lacking
    lost: Access | None = None  # the last one's, if the user had used the permission for it


class Rejections:
    """The identities that a member has accepted, and the attempts that it has rejected."""

    def __init__(self, now: float) -> None:
        self._complete_since = now
        self._order = count(1)  # a clock may give two events the same time
        self._accepted: OrderedDict[Identity, int] = OrderedDict()  # the oldest first
        self._of_known: OrderedDict[Attempt, Rejection] = OrderedDict()
        self._of_others: OrderedDict[Attempt, Rejection] = OrderedDict()
        self._certificate_changed = 0  # the order of that event

    def accept(self, identity: Identity) -> None:
        self._accepted[identity] = next(self._order)
        self._accepted.move_to_end(identity)
        if len(self._accepted) > MAX_IDENTITIES:
            self._accepted.popitem(last=False)

    def has_accepted(self, identity: Identity) -> bool:
        return identity in self._accepted

    def note_new_certificate(self) -> None:
        """The member has changed to a certificate that its clients may not trust."""
        self._certificate_changed = next(self._order)

    def missing_since_new_certificate(self, host: str) -> Identity | None:
        """The latest client at a host whose last handshake was with an earlier certificate."""
        if not self._certificate_changed:
            return None
        for identity, order in reversed(self._accepted.items()):
            if (
                identity.host == host
                and order < self._certificate_changed
                and identity.user is None
            ):
                return identity
        return None

    def reject(
        self,
        attempt: Attempt,
        now: float,
        identity: Identity | None,
        token: int | None = None,
        *,
        call: str = "",
        lost: Access | None = None,
    ) -> None:
        """Record a rejection, with the `identity` of a client that used to work.

        Tokens expire routinely, so one locks a client out only if the client keeps sending it.
        """
        table = self._of_others if identity is None and lost is None else self._of_known
        row = table.pop(attempt, None)
        if row is None or row.last < now - KEPT_SECONDS:
            row = Rejection(attempt, identity, now)
        if token != row.token:
            row.token, row.token_since = token, now
        row.identity, row.last, row.order = identity, now, next(self._order)
        row.call, row.lost = call, lost
        row.count += 1
        table[attempt] = row
        if len(table) > MAX_REJECTIONS:
            _, dropped = table.popitem(last=False)
            self._complete_since = max(self._complete_since, dropped.last)

    def complete_since(self, now: float) -> float:
        """The time from which `recent` has every rejection."""
        return max(self._complete_since, now - KEPT_SECONDS)

    def recent(self, now: float) -> Iterator[Rejection]:
        """Those of clients that used to work first, and then the latest first."""
        for table in (self._of_known, self._of_others):
            yield from (row for row in reversed(table.values()) if row.last >= now - KEPT_SECONDS)

    def is_locked_out(self, row: Rejection, now: float) -> bool:
        return (
            row.identity is not None
            and now - row.last < LOCKED_OUT_SECONDS
            and self._accepted.get(row.identity, 0) < row.order
            and (row.token is None or row.last - row.token_since >= RENEWAL_SECONDS)
        )

    def count_locked_out(self, now: float) -> int:
        rows = self._of_known.values()
        return len({row.identity for row in rows if self.is_locked_out(row, now)})
